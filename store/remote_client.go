package store

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// dataLanes is the number of connections to a node for contents: the buffers of one connection do not fill a long
	// line. One more is for all other requests, so that a lease never waits behind a large file.
	dataLanes   = 4
	connectTime = 2 * time.Second  // without the handshake
	answerTime  = 15 * time.Minute // replaces stallTime for Sync and Copy, which may have much to write
)

// Client has the connections of a node to those that serve directories. It connects when they are needed.
type Client struct {
	key func() (ed25519.PrivateKey, error)

	mu    sync.Mutex
	nodes map[string]*servingNode // by name, address and key
	// preferred is the index of the node that is asked first, by store.
	preferred map[string]*atomic.Int32
}

// NewClient returns a client that proves the key of its node.
func NewClient(key func() (ed25519.PrivateKey, error)) *Client {
	return &Client{key: key, nodes: map[string]*servingNode{}, preferred: map[string]*atomic.Int32{}}
}

// Open returns the store with this name, which is the directory dir on each of the servers. There must be at least one.
func (c *Client) Open(name, dir string, servers []Peer) (Store, error) {
	key, err := c.key()
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.preferred[name] == nil {
		c.preferred[name] = new(atomic.Int32)
	}
	s := &remote{name: name, dir: dir, preferred: c.preferred[name]}
	for _, p := range servers {
		id := fmt.Sprint(p)
		if c.nodes[id] == nil {
			c.nodes[id], err = newServingNode(p, key)
			if err != nil {
				return nil, err
			}
		}
		s.nodes = append(s.nodes, c.nodes[id])
	}
	return s, nil
}

// Close closes the current connections.
func (c *Client) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range c.nodes {
		for i := range n.lanes {
			if conn := n.lanes[i].conn.Load(); conn != nil {
				_ = conn.Close()
			}
		}
	}
}

// servingNode has the connections to a node.
type servingNode struct {
	Peer
	transport *http.Transport
	lanes     [1 + dataLanes]lane
	turn      atomic.Uint32 // selects the next lane for contents
	behind    atomic.Int64  // nanoseconds that its clock is behind ours
}

// lane is a connection that is replaced when it breaks.
type lane struct {
	conn       atomic.Pointer[http.ClientConn]
	connecting chan struct{} // has an element during an attempt; guards the fields below
	err        error         // of the last attempt that failed
	failed     time.Time
}

func newServingNode(p Peer, own ed25519.PrivateKey) (*servingNode, error) {
	secured, err := remoteTLS(own, func(key ed25519.PublicKey) error {
		if key == nil || !key.Equal(p.Key) {
			return fmt.Errorf("its key does not match nodes.%s.public_key", p.Name)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	n := &servingNode{Peer: p, transport: &http.Transport{
		TLSClientConfig: secured, TLSHandshakeTimeout: handshakeTime, IdleConnTimeout: 2 * time.Minute,
		DisableCompression: true, MaxResponseHeaderBytes: 4 << 10,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, connectTime)
			defer cancel()
			return dial(ctx, network, address)
		},
	}}
	n.transport.Protocols, n.transport.HTTP2 = remoteHTTP()
	for i := range n.lanes {
		n.lanes[i].connecting = make(chan struct{}, 1)
	}
	return n, nil
}

// connect returns a connection. All callers that wait for an attempt share its result.
func (n *servingNode) connect(ctx context.Context, contents bool) (*http.ClientConn, error) {
	l, began := &n.lanes[0], time.Now()
	if contents {
		l = &n.lanes[1+n.turn.Add(1)%dataLanes]
	}
	select {
	case l.connecting <- struct{}{}:
		defer func() { <-l.connecting }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if conn := l.conn.Load(); conn != nil && conn.Err() == nil && conn.Available()+conn.InFlight() > 0 {
		return conn, nil
	}
	if l.failed.After(began) {
		return nil, l.err
	}
	conn, err := n.transport.NewClientConn(ctx, "https", n.Address.String())
	if err == nil {
		l.conn.Store(conn)
	} else if ctx.Err() == nil {
		l.err, l.failed = err, time.Now()
	}
	return conn, err
}

// compareClocks corrects the known difference of the clocks as little as possible: the node has read its clock after the
// request was sent, and before now. So equal clocks stay equal, however long a request takes.
func (n *servingNode) compareClocks(sent time.Time, h http.Header) error {
	theirs, err := strconv.ParseInt(h.Get(clockHeader), 10, 64)
	if err != nil {
		return errors.New("its answer has no time")
	}
	n.behind.Store(min(max(n.behind.Load(), sent.UnixNano()-theirs), time.Now().UnixNano()-theirs))
	return nil
}

// unreachable returns the error of a broken request. It has no other kind, whatever the cause wraps.
func (n *servingNode) unreachable(ctx context.Context, cause error) error {
	if ctx.Err() != nil {
		return fmt.Errorf("node %s at %s: %w", n.Name, n.Address, ctx.Err())
	}
	text := fmt.Sprintf("node %s at %s is unreachable: %v", n.Name, n.Address, cause)
	if op, is := errors.AsType[*net.OpError](cause); is && op.Op == "remote error" { // an alert of TLS
		text = fmt.Sprintf("node %s rejects the key of this node: reload the same configuration on both nodes", n.Name)
	}
	return &remoteError{text, ErrUnavailable}
}
