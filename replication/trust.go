package replication

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/store"
)

// Cluster connects a Replicator with its node. The cluster has the direction of each dataset too, so that no store can
// make the nodes forget it.
type Cluster struct {
	Key ed25519.PrivateKey // of this node
	// Entries returns those of policy.KindDirection. It is nil without a running node.
	Entries func(context.Context) ([]policy.Entry, error)
	// Store stores an entry, and an audit record with its reason.
	Store func(context.Context, policy.Entry) error
	// Serving returns the site of a service. Moving reports whether a run of a plan is about to move the service: the run
	// changes the direction before the answer.
	Serving func(ctx context.Context, service string) Serving
	Moving  func(ctx context.Context, service string) bool
	// Promoted returns the site of the member that a run or an automatic failover has promoted last, and the time of that
	// record. It may be nil.
	Promoted func(ctx context.Context, database string) (site string, at time.Time)
	// Surveys returns those of the other nodes that are younger than SurveyLife. It may be nil.
	Surveys func() map[string]Survey
}

// Signer is a node whose control records are accepted.
type Signer struct {
	Key        ed25519.PublicKey
	Replicates bool // it may change the direction. Other nodes can only pass it on with their orders
}

// Directions returns the newest direction of each dataset in entries of policy.KindDirection. It skips invalid entries.
func Directions(entries []policy.Entry) map[string]Direction {
	all := map[string]Direction{}
	for _, e := range entries {
		var d Direction
		_, dataset, _ := strings.Cut(e.Key, "/")
		usable := !e.Deleted && e.Value.Decode(&d) == nil && d.valid()
		if usable && d.newer(all[dataset]) {
			all[dataset] = d
		}
	}
	return all
}

// Learned returns the time at which the cluster last stored a direction of a dataset. Direction.Since can be much earlier.
func Learned(entries []policy.Entry, dataset string) (last time.Time) {
	for _, e := range entries {
		if _, name, _ := strings.Cut(e.Key, "/"); name == dataset {
			last = latest(last, e.Stamp.Time())
		}
	}
	return last
}

// trust has the facts against which the records in stores are checked. None of them comes from a store unverified.
type trust struct {
	cluster  Cluster
	config   func() Config
	log      *slog.Logger
	learning sync.Mutex // held while a direction is stored, so that it is audited once

	mu       sync.Mutex
	memories map[[2]string]*memory // by dataset and store
}

// readOnly returns the trust of a command that reads the stores without a node.
func (c Config) readOnly() *trust {
	c.Folder = ""
	return &trust{config: func() Config { return c }}
}

// withTrust returns the settings with datasets that use t.
func (c Config) withTrust(t *trust) Config {
	c.Datasets = slices.Clone(c.Datasets)
	for i := range c.Datasets {
		c.Datasets[i].trust = t
	}
	return c
}

// signer returns the node with this name, and whether it may sign.
func (t *trust) signer(name string) (Signer, bool) {
	cfg := t.config()
	if name == cfg.Node && t.cluster.Key != nil {
		return Signer{t.cluster.Key.Public().(ed25519.PublicKey), cfg.Active}, true
	}
	s, configured := cfg.Signers[name]
	return s, configured
}

// checkKey returns an error if the other nodes would reject the records of this node.
func (t *trust) checkKey() error {
	cfg := t.config()
	if s, configured := cfg.Signers[cfg.Node]; configured && !s.Key.Equal(t.cluster.Key.Public()) {
		return fmt.Errorf("the key of this node does not match nodes.%s.public_key: see 'pharos status'", cfg.Node)
	}
	return nil
}

// direction returns the direction that the cluster has; zero if it has none.
func (t *trust) direction(ctx context.Context, d Dataset) (Direction, error) {
	if t.cluster.Entries == nil || !d.hasDirection() {
		return Direction{}, nil
	}
	entries, err := t.cluster.Entries(ctx)
	return Directions(entries)[d.Name], err
}

// learn stores a verified direction in the cluster if it is newer than known. A failure must not stop a failover, so it
// is only logged. The next read of the record repeats the attempt.
func (t *trust) learn(ctx context.Context, d Dataset, found, known Direction) {
	cfg := t.config()
	storesDirections := t.cluster.Entries != nil && cfg.Active
	if !found.newer(known) || !storesDirections {
		return
	}
	if !d.hasDirection() || !found.valid() {
		return
	}
	t.learning.Lock()
	defer t.learning.Unlock()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), storeTimeout/2)
	defer cancel()
	known, err := t.direction(ctx, d)
	if err == nil && found.newer(known) {
		value, _ := json.Marshal(found) // it is valid
		err = t.cluster.Store(ctx, policy.Entry{Kind: policy.KindDirection, Key: cfg.Node + "/" + d.Name, Author: "machine", Reason: found.Text(d.Name), Value: value})
	}
	if err != nil {
		t.log.Warn("the direction of a dataset is only in its stores until this node can save it", "dataset", d.Name, "error", err)
	}
}

// memory returns the memory of a record. It loads it from the data folder at first.
func (t *trust) memory(dataset, storeName string) *memory {
	folder := t.config().Folder
	t.mu.Lock()
	defer t.mu.Unlock()
	key := [2]string{dataset, storeName}
	if t.memories[key] != nil {
		return t.memories[key]
	}
	m := &memory{log: t.log, writing: make(chan struct{}, 1)}
	if folder != "" {
		m.path = filepath.Join(folder, "replication", dataset, storeName+".seen")
		if text, err := os.ReadFile(m.path); err == nil && json.Unmarshal(text, &m.saved) == nil {
			m.last = m.saved
		}
	}
	if t.memories == nil {
		t.memories = map[[2]string]*memory{}
	}
	t.memories[key] = m
	return m
}

// memory has the newest version of a record that this node has read or written.
type memory struct {
	path    string // empty: it is not saved
	log     *slog.Logger
	writing chan struct{} // has an element while this node writes the record

	mu          sync.Mutex
	last, saved remembered
}

// remembered is the part of a record that a store must not be able to take back.
type remembered struct {
	Serial int64 `json:"serial"` // 0 if this node has never seen the record
	Orders
}

// newRecord returns the record that follows the loss of a record.
func (r remembered) newRecord() store.LeaseRecord {
	orders, _ := json.Marshal(Orders{Paused: r.Paused, Direction: r.Direction}) // they were decoded from JSON
	return store.LeaseRecord{Orders: orders}
}

func (m *memory) get() remembered {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.last
}

// add notes a genuine record. It saves new orders at once, and mere renewals once a minute.
func (m *memory) add(l store.LeaseRecord) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if l.Serial <= m.last.Serial {
		return
	}
	orders, _ := parseOrders(l.Orders) // an error means a later release
	m.last = remembered{l.Serial, orders}
	if m.path == "" || orders == m.saved.Orders && l.Serial-m.saved.Serial < time.Minute.Microseconds() {
		return
	}
	m.saved = m.last
	if err := saveJSON(m.path, m.saved); err != nil {
		m.log.Warn("the version of a control record can't be saved", "error", err)
	}
}
