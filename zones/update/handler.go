package update

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/admit"
	"github.com/scloudstack/pharos/zones/transfer"
)

const (
	// maxWait limits the time until an update is answered.
	maxWait = 5 * time.Second
	// maxWaiting limits the updates of one key that are not answered yet.
	maxWaiting = 64
	// entryPause is the time in which a key may write one entry. A flood of updates must leave the
	// disk, the decision and the other nodes free for orders.
	entryPause = 50 * time.Millisecond
)

// Node has the functions that connect a Handler to its node.
type Node struct {
	// Store returns once the entries of an update are on disk and served here, with their stamps. It
	// stores nothing if its error is policy.ErrTooManyTexts.
	Store func(context.Context, policy.Update) ([]policy.Stamp, error)
	// Await returns once all reachable nodes serve the entries, or ctx ends. It names those that don't.
	Await func(context.Context, []policy.Stamp) []policy.NodeID
}

// Handler answers updates. Any goroutine may call its methods.
type Handler struct {
	node      Node
	log       *slog.Logger
	anonymous *slog.Logger   // for the packets of clients without a key
	waiting   sync.WaitGroup // of requests; added to under mu while not stopped

	mu      sync.Mutex // guards the fields below
	config  Config
	queues  map[string]*queue // by the name of the grant
	stopped bool
}

// queue has the updates of one key that are not answered yet.
type queue struct {
	waiting  chan struct{}  // a semaphore
	turn     chan time.Time // holds the time from which the key may write; empty while it writes
	refusals *slog.Logger
}

// New returns a handler that refuses all updates until Reconfigure is called.
func New(node Node, log *slog.Logger) *Handler {
	return &Handler{node: node, log: log, anonymous: admit.Log(log), queues: map[string]*queue{}}
}

// Reconfigure changes the keys. Updates that were accepted before are completed.
func (h *Handler) Reconfigure(cfg Config) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.config = cfg
	for _, g := range cfg.Grants {
		if h.queues[g.Name] == nil {
			q := &queue{waiting: make(chan struct{}, maxWaiting), turn: make(chan time.Time, 1), refusals: admit.Log(h.log.With("key", g.Name))}
			q.turn <- time.Time{}
			h.queues[g.Name] = q
		}
	}
}

// Run waits until ctx ends, and then until all accepted updates are answered. It always returns nil.
func (h *Handler) Run(ctx context.Context) error {
	<-ctx.Done()
	h.mu.Lock()
	h.stopped = true
	h.mu.Unlock()
	h.waiting.Wait()
	return nil
}

// Request is an update that was read. The caller must call Answer once.
type Request struct {
	handler *Handler
	msg     *dns.Msg
	from    netip.Addr
	signer  *transfer.Signer // nil if the answer is not signed
	rcode   int              // of a request that does not wait

	// Set if the request waits:
	queue       *queue
	update      policy.Update
	secondaries []netip.AddrPort
}

// Read checks an update. msg is the packet in parsed form, with one zone. Read does not block, and
// does not keep the packet.
func (h *Handler) Read(packet []byte, msg *dns.Msg, from netip.Addr) *Request {
	h.mu.Lock()
	cfg := h.config
	h.mu.Unlock()
	r := &Request{handler: h, msg: msg, from: from}
	if cfg.Exposed {
		return r.refuse(h.anonymous, dns.RcodeRefused, errors.New("this node is exposed: send updates to another node"))
	}
	grant, signer, err := cfg.authenticate(packet, msg)
	r.signer = signer
	switch {
	case signer == nil:
		return r.refuse(h.anonymous, dns.RcodeRefused, err)
	case err != nil:
		return r.refuse(h.anonymous, dns.RcodeNotAuth, err) // RFC 8945 §5.2
	}
	changes, err := grant.changes(msg)

	h.mu.Lock()
	defer h.mu.Unlock()
	q := h.queues[grant.Name]
	switch {
	case err != nil:
		return r.refuse(q.refusals, dns.RcodeRefused, err)
	case h.stopped:
		return r.refuse(q.refusals, dns.RcodeServerFailure, errors.New("this node is stopping"))
	case len(q.waiting) == cap(q.waiting):
		return r.refuse(q.refusals, dns.RcodeServerFailure, fmt.Errorf("%d updates of the key are waiting already", maxWaiting))
	}
	q.waiting <- struct{}{} // only holders of mu send
	h.waiting.Add(1)
	r.queue, r.update = q, policy.Update{Key: grant.Name, Changes: changes}
	r.secondaries = cfg.Secondaries[dns.CanonicalName(msg.Question[0].Name)]
	return r
}

// refuse logs the reason, and sets the rcode of the answer.
func (r *Request) refuse(log *slog.Logger, rcode int, reason error) *Request {
	log.Warn("DNS update refused", "client", r.from, "rcode", dns.RcodeToString[rcode], "error", reason)
	r.rcode = rcode
	return r
}

// Waits reports whether Answer blocks, for up to 5 s.
func (r *Request) Waits() bool { return r.queue != nil }

// Answer carries out a permitted update, and returns the answer in wire form with its rcode.
func (r *Request) Answer() (packet []byte, rcode int) {
	if r.Waits() {
		r.carryOut()
	}
	answer := dns.Msg{Id: r.msg.Id, Response: true, Opcode: dns.OpcodeUpdate, Rcode: r.rcode, Question: r.msg.Question}
	packet, _ = answer.Pack() // its name has come from a packet
	if r.signer != nil {
		packet = r.signer.Sign(packet)
	}
	return packet, r.rcode
}

// carryOut stores the update, and waits until it is served everywhere.
func (r *Request) carryOut() {
	h := r.handler
	defer h.waiting.Done()
	defer func() { <-r.queue.waiting }()
	ctx, cancel := context.WithTimeout(context.Background(), maxWait)
	defer cancel()

	stamps, err := r.queue.store(ctx, h.node, r.update)
	switch {
	case errors.Is(err, policy.ErrTooManyTexts):
		r.refuse(r.queue.refusals, dns.RcodeRefused, err)
		return
	case err != nil:
		r.refuse(r.queue.refusals, dns.RcodeServerFailure, err)
		return
	}
	var secondaries []string
	var asking sync.WaitGroup
	asking.Go(func() { secondaries = awaitSecondaries(ctx, r.secondaries, added(r.update.Changes)) })
	nodes := h.node.Await(ctx, stamps)
	asking.Wait()

	changes := words.Each(r.update.Changes, func(c policy.TextChange) string { return fmt.Sprintf("%s %s %q", c.Action, c.Name, c.Value) })
	log := h.log.With("key", r.update.Key, "client", r.from, "changes", changes)
	if len(nodes)+len(secondaries) > 0 {
		log.Warn("DNS update stored, but not confirmed everywhere", "nodes", nodes, "secondaries", secondaries)
		return
	}
	log.Info("DNS update applied")
}

// store stores an update when it is the turn of its key.
func (q *queue) store(ctx context.Context, node Node, u policy.Update) ([]policy.Stamp, error) {
	errBusy := fmt.Errorf("the key sends more than %d changes per second", time.Second/entryPause)
	var next time.Time
	select {
	case next = <-q.turn:
	case <-ctx.Done():
		return nil, errBusy
	}
	defer func() { q.turn <- next }()
	select {
	case <-time.After(time.Until(next)):
	case <-ctx.Done():
		return nil, errBusy
	}
	stamps, err := node.Store(ctx, u)
	next = time.Now().Add(time.Duration(max(1, len(stamps))) * entryPause)
	return stamps, err
}
