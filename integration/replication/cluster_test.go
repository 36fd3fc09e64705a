package replication

import (
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// timeout limits the waits. Some of them last until a lease has expired.
const timeout = 5 * time.Minute

// node is a pharos process that replicates the dataset "all" from one store to another.
type node struct {
	*testkit.Node
	t *testing.T
}

// newNode writes the configuration of a node that copies one bucket to a folder of another. All nodes share the buckets.
func newNode(t *testing.T, name string, source, target store.S3, folder string) *node {
	n := &node{testkit.NewNode(t, nil, t.TempDir(), name), t}
	n.configure(name, bucket(source), bucket(target), "to: target/"+folder+", incremental: 1s, deletes: propagate, max_change: 100%")
	return n
}

// bucket returns the settings of a store as YAML.
func bucket(s store.S3) string {
	return fmt.Sprintf("{s3: {endpoint: %q, bucket: %s, credentials_file: %s}}", s.Endpoint, s.Bucket, s.CredentialsFile)
}

// configure writes the configuration. The stores and the settings of the dataset are YAML.
func (n *node) configure(name, source, target, dataset string) {
	n.t.Helper()
	text := fmt.Sprintf(`node: {name: %s, key_file: node.key}
dns: {listen: ["127.0.0.1:%d"]}
stores: {source: %s, target: %s}
datasets: {all: {from: source, %s}}
`, name, testkit.FreePort(n.t), source, target, dataset)
	text += "sites: {local: {metro: local}}\nnodes:\n" // they verify each other's records, but have no gossip
	seed := func(node string) []byte { return fmt.Appendf(nil, "%32s", node) }
	for _, node := range []string{"edge-a1", "edge-b1", "edge-r1"} {
		public := ed25519.NewKeyFromSeed(seed(node)).Public().(ed25519.PublicKey)
		text += fmt.Sprintf("  %s: {site: local, roles: [dns, replicate], public_key: \"ed25519:%s\"}\n", node, base64.StdEncoding.EncodeToString(public))
	}
	testkit.WriteFiles(n.t, filepath.Dir(n.Config), map[string]string{"pharos.yaml": text, "node.key": "ed25519-seed:" + base64.StdEncoding.EncodeToString(seed(name))})
}

// status is the part of 'pharos replication status' that the tests need.
type status struct {
	Dataset    string
	Owner      string
	Idle       bool
	Read       time.Time
	State      string    `json:"condition"`
	Reason     string    `json:"reason"`
	CompleteTo time.Time `json:"complete_to"`
	Started    time.Time // the last run
	Source     string
	Kept       struct {
		Count int
		First []string
	}
}

// statuses returns the state of all datasets: of a running node, or from the leases.
func (n *node) statuses(from ...string) (all []status, err error) {
	out, err := n.Command(append([]string{"replication", "status", "-o", "json"}, from...)...).Output()
	if err == nil {
		err = json.Unmarshal(out, &all)
	}
	if err != nil {
		return nil, fmt.Errorf("status %s: %w", out, err)
	}
	return all, nil
}

// until waits until the state of the only dataset fulfils a condition. It is read from the lease.
func (n *node) until(what string, ok func(status) bool) status {
	n.t.Helper()
	return n.wait(what, func(all []status) bool { return len(all) == 1 && ok(all[0]) }, "--config", n.Config)[0]
}

// shows waits until this node shows states that fulfil a condition.
func (n *node) shows(what string, ok func([]status) bool) []status {
	n.t.Helper()
	return n.wait(what, ok, "--data-dir", n.DataDir)
}

func (n *node) wait(what string, ok func([]status) bool, from ...string) []status {
	n.t.Helper()
	var all []status
	testkit.Within(n.t, timeout, func() (err error) {
		if all, err = n.statuses(from...); err != nil || !ok(all) {
			return fmt.Errorf("%s: the state is %+v, %v", what, all, err)
		}
		return nil
	})
	return all
}

// complete waits for a complete run that begins now or later.
func (n *node) complete() {
	n.t.Helper()
	now := time.Now()
	n.until("complete run", func(s status) bool { return s.CompleteTo.After(now) })
}

// compare reads all objects of both sides and fails the test if they differ.
func (n *node) compare() {
	n.t.Helper()
	out, err := n.Command("replication", "compare", "all", "--contents", "--config", n.Config).CombinedOutput()
	if err != nil {
		n.t.Errorf("compare: %v\n%s", err, out[:min(len(out), 3000)])
	}
}

// identical fails the test if both sides differ, or if the target has unfinished uploads.
func (n *node) identical(target store.S3) {
	n.t.Helper()
	n.compare()
	b, err := store.OpenS3(target)
	if err != nil {
		n.t.Fatal(err)
	}
	// The test of a store has an upload for a moment.
	testkit.Within(n.t, 20*time.Second, func() error { return noUploads(n.t.Context(), b) })
}

// noUploads returns an error if a bucket has an unfinished upload. MinIO also lists one that it has discarded after a
// broken request to join its parts. That one has no data, and no client can abort it.
func noUploads(ctx context.Context, bucket store.Store) error {
	uploads, err := bucket.Uploads(ctx, "")
	for _, u := range uploads {
		parts, err := bucket.Parts(ctx, u)
		if discarded := storetest.IsMinIO() && errors.Is(err, store.ErrNotFound); !discarded {
			return fmt.Errorf("found the unfinished upload %+v with %d parts (%v)", u, len(parts), err)
		}
	}
	return err
}

func TestUnfinishedUploadIsFound(t *testing.T) {
	tier.System(t)
	t.Parallel()
	bucket := openBucket(t, storetest.StartServer(t).Settings(t, "target"))
	if _, err := bucket.StartUpload(t.Context(), "copies/large/1", nil); err != nil {
		t.Fatal(err)
	}
	if err := noUploads(t.Context(), bucket); err == nil || !strings.Contains(err.Error(), "copies/large/1") {
		t.Errorf("found %v, want an error that names the upload", err)
	}
}

// link is a TCP proxy whose connections can be cut.
type link struct {
	net.Listener
	to string
	wg sync.WaitGroup

	mu    sync.Mutex
	down  bool
	conns map[net.Conn]bool
}

func newLink(t *testing.T, to string) *link {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &link{Listener: l, to: to, conns: map[net.Conn]bool{}}
	p.wg.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			p.wg.Go(func() { p.forward(c) })
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		p.cut(true)
		p.wg.Wait()
	})
	return p
}

// cut closes all connections. While the link is down, new ones are closed too.
func (p *link) cut(down bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.down = down
	for c := range p.conns {
		_ = c.Close()
	}
	clear(p.conns)
}

// add registers connections. It reports false if the link is down.
func (p *link) add(conns ...net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range conns {
		if p.down {
			_ = c.Close()
		} else {
			p.conns[c] = true
		}
	}
	return !p.down
}

func (p *link) forward(client net.Conn) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	server, err := (&net.Dialer{}).DialContext(ctx, "tcp", p.to)
	if err != nil {
		_ = client.Close()
		return
	}
	if !p.add(client, server) {
		return
	}
	var both sync.WaitGroup
	for _, c := range [][2]net.Conn{{client, server}, {server, client}} {
		both.Go(func() {
			_, _ = io.Copy(c[0], c[1])
			_, _ = c[0].Close(), c[1].Close()
		})
	}
	both.Wait()
	p.mu.Lock()
	delete(p.conns, client)
	delete(p.conns, server)
	p.mu.Unlock()
}
