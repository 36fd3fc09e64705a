package replication

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

const clusterConfig = `
cluster: {port: %d, keys_file: gossip.keys}
sites: {city-a: {metro: city}, city-b: {metro: city}, remote: {metro: far, role: standby}}
nodes:
  edge-a1: {site: city-a, address: 127.64.1.1, roles: [dns, replicate], public_key: "KEY-edge-a1"}
  edge-b1: {site: city-b, address: 127.64.2.1, roles: [dns, replicate], public_key: "KEY-edge-b1"}
  edge-r1: {site: remote, address: 127.64.3.1, roles: [dns], public_key: "KEY-edge-r1"}
dns: {listen: ["{address}:%d"]}
`

// startCluster starts three nodes that share the rest of their configuration. edge-r1 learns from the others how far the
// copies are.
func startCluster(t *testing.T, rest string) (nodes []*node) {
	t.Helper()
	dir := t.TempDir()
	config := fmt.Sprintf(clusterConfig, testkit.FreePort(t), testkit.FreePort(t)) + rest
	for _, name := range []string{"edge-a1", "edge-b1", "edge-r1"} {
		n := &node{testkit.NewNode(t, nil, dir, name), t}
		config = strings.Replace(config, "KEY-"+name, n.NewKey(), 1)
		nodes = append(nodes, n)
	}
	testkit.WriteFiles(t, dir, map[string]string{"pharos.yaml": config, "gossip.keys": testkit.NewGossipKey()})
	for _, n := range nodes {
		n.Launch()
	}
	for _, n := range nodes {
		n.AwaitReady()
	}
	return nodes
}

// source is a store to which a program writes until it is destroyed.
type source struct {
	name      string
	config    string // YAML
	put       func(key, text string) error
	destroy   func() error
	written   []time.Time // when each write was complete
	destroyed time.Time
	shown     []time.Time // by node: the time to which the copy was complete when the source was destroyed
}

const keys = 100 // of each source; they are written in turn

// write writes objects until a time, and then destroys the source. The content of each object is the number of the write.
func (s *source) write(until time.Time) error {
	for ; time.Now().Before(until); time.Sleep(10 * time.Millisecond) {
		i := len(s.written)
		if err := s.put(strconv.Itoa(i%keys), strconv.Itoa(i)); err != nil {
			return err
		}
		s.written = append(s.written, time.Now())
	}
	err := s.destroy()
	s.destroyed = time.Now()
	return err
}

// lostSince returns the time of the first write that is missing in a copy, or that of the destruction if there is none.
func (s *source) lostSince(t *testing.T, at store.Store) time.Time {
	t.Helper()
	first := len(s.written)
	there := storetest.Keys(t, at, s.name+"/")
	for key := range keys {
		next, name := key, fmt.Sprintf("%s/%d", s.name, key)
		if slices.Contains(there, name) {
			last, err := strconv.Atoi(storetest.Content(t, at, name))
			if err != nil {
				t.Fatal(err)
			}
			next = last + keys
		}
		first = min(first, next)
	}
	if first == len(s.written) {
		return s.destroyed
	}
	return s.written[first]
}

// newDirectory returns a source in a directory, whose files a program replaces by renaming others.
func newDirectory(t *testing.T, name string) *source {
	dir := t.TempDir()
	root, next := filepath.Join(dir, "files"), filepath.Join(dir, "next")
	if err := os.Mkdir(root, 0o755); err != nil {
		t.Fatal(err)
	}
	return &source{
		name: name, config: "{dir: " + root + "}",
		put: func(key, text string) error {
			if err := os.WriteFile(next, []byte(text), 0o600); err != nil {
				return err
			}
			return os.Rename(next, filepath.Join(root, key))
		},
		destroy: func() error { return os.Rename(root, root+"-destroyed") },
	}
}

// newBucket returns a source in a bucket that can no longer be reached when it is destroyed.
func newBucket(t *testing.T, server *storetest.Server, name string) *source {
	direct := server.Settings(t, name)
	wan := newLink(t, strings.TrimPrefix(server.URL, "http://"))
	through := direct
	through.Endpoint = "http://" + wan.Addr().String()
	at := openBucket(t, direct)
	return &source{
		name: name, config: bucket(through),
		put: func(key, text string) error {
			_, err := at.Put(context.Background(), store.Write{Key: key, Body: strings.NewReader(text), Size: int64(len(text))})
			return err
		},
		destroy: func() error {
			wan.cut(true)
			return nil
		},
	}
}

// TestLossWithinRPO destroys sources at random moments while programs write to them. On each node, the RPO must be at least
// as long as the time whose changes are lost.
func TestLossWithinRPO(t *testing.T) {
	tier.Soak(t, 3*time.Minute, tier.AlsoSystem, tier.AlsoBench)
	t.Parallel()
	const together = 6
	a, b := storetest.StartServer(t), storetest.StartServer(t)
	seconds := tier.Size(2*time.Second, 10*time.Second)
	for left := tier.Size(2, 6, 50); left > 0; left -= together {
		t.Run(fmt.Sprintf("%d left", left), func(t *testing.T) {
			var sources []*source
			for i := range min(left, together) {
				if name := fmt.Sprintf("data%d", i); i%2 == 0 {
					sources = append(sources, newDirectory(t, name))
				} else {
					sources = append(sources, newBucket(t, a, name))
				}
			}
			loseSources(t, sources, b.Settings(t, "target"), seconds)
		})
	}
}

func loseSources(t *testing.T, sources []*source, target store.S3, wait time.Duration) {
	stores, datasets := "stores:\n  target: "+bucket(target)+"\n", "datasets:\n"
	for _, s := range sources {
		stores += fmt.Sprintf("  %s: %s\n", s.name, s.config)
		datasets += fmt.Sprintf("  %s: {from: %s, to: target/%s/, incremental: 1s, max_change: 100%%}\n", s.name, s.name, s.name)
	}
	nodes := startCluster(t, stores+datasets)
	for _, n := range nodes {
		n.shows("first runs", func(all []status) bool {
			return len(all) == len(sources) && !slices.ContainsFunc(all, func(s status) bool { return s.CompleteTo.IsZero() })
		})
	}
	completeTo := func(n *node, dataset string) time.Time {
		all, err := n.statuses("--data-dir", n.DataDir)
		i := slices.IndexFunc(all, func(s status) bool { return s.Dataset == dataset })
		if err != nil || i < 0 {
			t.Errorf("%s: %+v, %v", n.DataDir, all, err)
			return time.Time{}
		}
		return all[i].CompleteTo
	}
	var writers sync.WaitGroup
	for _, s := range sources {
		writers.Go(func() {
			if err := s.write(time.Now().Add(wait + rand.N(2*time.Second))); err != nil {
				t.Errorf("%s: %v", s.name, err)
			}
			for _, n := range nodes {
				s.shown = append(s.shown, completeTo(n, s.name))
			}
		})
	}
	writers.Wait()
	nodes[0].shows("runs after the destruction", func(all []status) bool { // so the last copies have ended
		return !slices.ContainsFunc(all, func(now status) bool {
			return slices.ContainsFunc(sources, func(s *source) bool { return s.name == now.Dataset && !now.Started.After(s.destroyed) })
		})
	})
	at := openBucket(t, target)
	for _, s := range sources {
		lost := s.lostSince(t, at)
		var rpos []string
		for i, n := range nodes {
			rpos = append(rpos, fmt.Sprintf("%.1f s", s.destroyed.Sub(s.shown[i]).Seconds()))
			if later := completeTo(n, s.name); lost.Before(s.shown[i]) || lost.Before(later) {
				t.Errorf("%s: %s showed that all was copied up to %v, and later up to %v, but a write at %v is lost", s.name, n.Name, s.shown[i], later, lost)
			}
		}
		t.Logf("%d writes, the last %.1f s are lost; RPO on the nodes: %s", len(s.written), s.destroyed.Sub(lost).Seconds(), strings.Join(rpos, ", "))
	}
}
