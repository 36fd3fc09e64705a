package node

import (
	"context"
	"crypto/ed25519"
	"log/slog"
	"net"
	"net/netip"
	"reflect"
	"sync"
	"time"

	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

const storesRetry = 2 * time.Second // after the port could not be opened

// storeServer serves the directories of this node to the other nodes with the role replicate.
type storeServer struct {
	key     ed25519.PrivateKey
	log     *slog.Logger
	traffic store.Traffic
	fault   fault

	mu      sync.Mutex // guards the fields below
	address netip.AddrPort
	served  store.Served
	restart func() // ends the server with the former settings
}

var (
	descStoreBytes    = desc("store_served_bytes_total", "Bytes that other nodes have read from and written to the directories of this node.", "direction")
	descStoreRejected = desc("store_rejected_connections_total", "Connections to the directories of this node with an unknown key.")
)

func (n *Node) storesPart(b *builder) (part, error) {
	if !b.settings.Node.Roles.Replicate {
		return part{name: "stores"}, nil
	}
	s := &storeServer{key: n.identity.key, log: n.log.With("part", "stores"), restart: func() {}}
	s.apply(b.settings)
	return part{
		name: "stores", run: s.run, apply: infallible(s.apply),
		alarms: func() []policy.AlarmStatus {
			return s.fault.alarm(policy.AlarmStatus{
				Code: policy.AlarmStoresFailing, Severity: policy.Warning, Cause: "stores",
				Title:  "other nodes can't reach its directories",
				Remedy: retryAdvice,
			})
		},
		metrics: func(out scrape) {
			out.counter(descStoreBytes, s.traffic.Sent.Load(), "sent")
			out.counter(descStoreBytes, s.traffic.Received.Load(), "received")
			out.counter(descStoreRejected, s.traffic.Rejected.Load())
		},
	}, nil
}

// apply ends all connections if the settings of the server have changed. The other nodes repeat their requests.
func (s *storeServer) apply(set *config.Settings) {
	address, served := set.Node.ListenOn(set.Node.StorePort), set.Replication.Served(string(set.Node.Name))
	s.mu.Lock()
	defer s.mu.Unlock()
	if address != s.address || !reflect.DeepEqual(served, s.served) {
		s.address, s.served = address, served
		s.restart()
	}
}

func (s *storeServer) run(ctx context.Context) error {
	for ctx.Err() == nil {
		current, cancel := context.WithCancel(ctx)
		s.mu.Lock()
		address, served := s.address, s.served
		s.restart = cancel
		s.mu.Unlock()
		if err := s.serve(current, address, served); err != nil {
			if s.fault.set(err) {
				s.log.Error("can't serve the directories of this node", "error", err)
			}
			supervise.Sleep(current, storesRetry)
		}
		cancel()
	}
	return nil
}

// serve returns nil when ctx ends. Without directories to serve, it opens no port.
func (s *storeServer) serve(ctx context.Context, address netip.AddrPort, served store.Served) error {
	if len(served.Stores) == 0 {
		s.fault.set(nil)
		<-ctx.Done()
		return nil
	}
	l, err := net.Listen("tcp", address.String())
	if err != nil {
		return err
	}
	s.fault.set(nil)
	s.log.Info("serving directories to other nodes", "address", address)
	return store.Serve(ctx, l, s.key, served, &s.traffic, s.log)
}
