package transfer

import (
	"encoding/binary"
	"errors"
	"iter"
	"net/netip"
	"slices"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/zones"
)

const (
	// Offsets in the header of a message.
	answerCount     = 6
	additionalCount = 10

	// messageSize is the usual size of a message. Building it takes about one time slice.
	messageSize = 16 << 10
	// maxQueueing is how long a transfer waits for others. Knot gives up after 5 s.
	maxQueueing = 3 * time.Second
)

// Request is a signed query, or one for a transfer. One goroutine answers it.
type Request struct {
	primary *Primary
	query   *dns.Msg
	zone    string
	from    netip.Addr
	signer  *Signer // nil if the query is not signed
}

// Read checks the signature of a query, if it has one. query is the packet in parsed form, with
// one question. Unless the rcode is NOERROR, the answer must have that rcode and no records.
func (p *Primary) Read(packet []byte, query *dns.Msg, from netip.Addr) (r *Request, rcode int) {
	r = &Request{primary: p, query: query, zone: dns.CanonicalName(query.Question[0].Name), from: from}
	tsig := query.IsTsig()
	if tsig == nil {
		return r, dns.RcodeSuccess
	}
	p.mu.Lock()
	keys := slices.Concat(p.keys, p.queryKeys)
	p.mu.Unlock()
	r.signer = VerifyTSIG(packet, tsig, keys)
	switch r.signer.fault {
	case dns.RcodeBadKey:
		if r.denial() == KeyUnread {
			return r, r.fail(KeyUnread, dns.RcodeNotAuth)
		}
		return r, r.fail(WrongKey, dns.RcodeNotAuth)
	case dns.RcodeBadSig:
		return r, r.fail(WrongSignature, dns.RcodeNotAuth)
	case dns.RcodeBadTime:
		return r, r.fail(WrongTime, dns.RcodeNotAuth)
	}
	if r.denial() == "" {
		p.record(r.zone, from, "")
	}
	return r, dns.RcodeSuccess
}

// fail records a failure, and returns the rcode.
func (r *Request) fail(reason Reason, rcode int) int {
	r.primary.record(r.zone, r.from, reason)
	return rcode
}

// SignatureSize returns the most octets that Sign appends.
func (r *Request) SignatureSize() int {
	if r.signer == nil {
		return 0
	}
	return r.signer.size()
}

// Sign appends a TSIG record to a message of the answer, if the query had one.
func (r *Request) Sign(msg []byte) []byte {
	if r.signer == nil {
		return msg
	}
	return r.signer.Sign(msg)
}

// denial returns the reason why the client may not transfer the zone, or "".
func (r *Request) denial() Reason {
	var key *Key
	if r.signer != nil {
		key = r.signer.key
	}
	r.primary.mu.Lock()
	defer r.primary.mu.Unlock()
	z, reason := r.primary.zones[r.zone], notAllowed
	if z == nil {
		return reason
	}
	for _, s := range z.secondaries {
		switch {
		case !s.Allows(r.from):
		case s.accepts(key):
			return ""
		case s.Key == nil:
			reason = KeyUnread
		case r.signer == nil:
			reason = Unsigned
		default:
			reason = WrongKey
		}
	}
	return reason
}

// Transfer is an accepted AXFR or IXFR.
type Transfer struct {
	request *Request
	records iter.Seq[records]
	counted bool // it holds the semaphore
}

// Transfer accepts a request for AXFR or IXFR, or returns nil and the rcode of the answer. The
// caller must call Send. Over TCP it may wait some seconds for other transfers. Over UDP an IXFR
// gets only the SOA record, so that the client continues over TCP (RFC 1995 §2).
func (r *Request) Transfer(overTCP bool) (t *Transfer, rcode int) {
	if reason := r.denial(); reason != "" {
		return nil, r.fail(reason, dns.RcodeRefused)
	}
	incremental := r.query.Question[0].Qtype == dns.TypeIXFR
	serial, hasSerial := r.clientSerial()
	v := r.primary.offer(r.zone)
	switch {
	case incremental && !hasSerial:
		return nil, dns.RcodeFormatError
	case !incremental && !overTCP:
		return nil, dns.RcodeNotImplemented // RFC 5936 §4.2
	case v == nil:
		return nil, r.fail(NotOffered, dns.RcodeRefused)
	case incremental && (!overTCP || !zones.HigherSerial(v.serial, serial)):
		return &Transfer{request: r, records: slices.Values([]records{v.bareSOA()})}, dns.RcodeSuccess
	}
	select {
	case r.primary.running <- struct{}{}:
	case <-time.After(maxQueueing):
		return nil, r.fail(Busy, dns.RcodeServerFailure)
	}
	if incremental {
		return &Transfer{r, v.since(serial), true}, dns.RcodeSuccess
	}
	return &Transfer{r, v.full, true}, dns.RcodeSuccess
}

// clientSerial returns the serial in the authority section of an IXFR query (RFC 1995 §3).
func (r *Request) clientSerial() (uint32, bool) {
	for _, rr := range r.query.Ns {
		if soa, ok := rr.(*dns.SOA); ok {
			return soa.Serial, true
		}
	}
	return 0, false
}

var errTooLong = errors.New("a record does not fit into a message")

// Send passes each signed message to write, which must not keep it. A message is head (the header
// and the question), records, and opt, which may be empty. After an error the connection must be closed.
func (t *Transfer) Send(head, opt []byte, write func(msg []byte) error) error {
	r := t.request
	if t.counted {
		defer func() { <-r.primary.running }()
	}
	if err := t.send(head, opt, write); err != nil {
		r.primary.record(r.zone, r.from, Interrupted)
		return err
	}
	r.primary.record(r.zone, r.from, "")
	return nil
}

func (t *Transfer) send(head, opt []byte, write func(msg []byte) error) error {
	msg, count := slices.Clone(head), uint16(0)
	flush := func() error {
		binary.BigEndian.PutUint16(msg[answerCount:], count)
		if msg = t.request.Sign(append(msg, opt...)); len(msg) > dns.MaxMsgSize {
			return errTooLong
		}
		err := write(msg)
		msg, count = append(msg[:0], head...), 0
		return err
	}
	for some := range t.records {
		for record := range some.all() {
			if count > 0 && len(msg)+len(record) > messageSize {
				if err := flush(); err != nil {
					return err
				}
				zones.Pause()
			}
			msg, count = append(msg, record...), count+1
		}
	}
	return flush()
}
