package machines

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// contender stores the changes of a machine.
type contender struct {
	name  string
	store func()
	times []time.Duration
}

func (c *contender) median() time.Duration {
	return slices.Sorted(slices.Values(c.times))[len(c.times)/2]
}

// storingNode starts a node with one dataset, and waits for its first recovery point.
func storingNode(t *testing.T, hv *hypervisor.Hypervisor, from string) *node {
	c := newCluster(t)
	n := c.add("hv-a1", "city", hv)
	c.start(`sites: {city: {metro: city}}
stores: {vault: {dir: vault}}
datasets: {web: {from: {node: hv-a1, FROM}, to: vault, incremental: weekly, full: weekly}}`, "FROM", from)
	n.await("replication status", "in sync")
	return n
}

// peakMemory returns the most resident memory that a node has had, in bytes.
func (n *node) peakMemory() (bytes int64) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.Process().PID))
	must(n.t, err)
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	_, err = fmt.Sscan(rest, &bytes)
	must(n.t, err)
	return bytes << 10
}

// TestBenchChangedBlocks changes 1 % of the 1 GiB of running machines, and times the commands that store the change.
func TestBenchChangedBlocks(t *testing.T) {
	tier.Bench(t)
	const data, blocks, rounds = 1 << 30, 82, 3
	hv := hypervisor.Start(t, "city")
	boot := func(name string, size int64) *hypervisor.Machine {
		return hv.Define(hypervisor.Spec{Name: name, Disks: []hypervisor.Disk{{Size: size, Data: data}}}).Boot()
	}
	// virtnbdbackup refuses a machine with the checkpoint of another program.
	web, thin, other := boot("web", data), boot("thin", 1<<40), boot("other", data)
	webNode, thinNode, pathNode := storingNode(t, hv, "machine: web"), storingNode(t, hv, "machine: thin"), storingNode(t, nil, "path: "+web.Image("vdb"))
	folder := testkit.ShortDir(t)
	hypervisor.Own(t, folder)
	virtnbdbackup := func(level string) {
		hypervisor.Run(t, append(hypervisor.AsUser(), "virtnbdbackup", "-U", hv.URI, "--user", "none", "--password", "none",
			"-d", "other", "-o", folder+"/backups", "-f", folder+"/nbd", "-S", folder, "-n", "-l", level)...)
	}
	virtnbdbackup("full")
	run := func(n *node) func() { return func() { n.expect(0, "replication run web") } }
	all := []*contender{
		{name: "machine", store: run(webNode)},
		{name: "thin machine", store: run(thinNode)},
		{name: "image as a path", store: run(pathNode)},
		{name: "virtnbdbackup", store: func() { virtnbdbackup("inc") }},
	}
	machine, ofThin, path, peer := all[0], all[1], all[2], all[3]
	for round := range rounds {
		for _, m := range []*hypervisor.Machine{web, thin, other} {
			m.Change("vdb", blocks, data)
		}
		hypervisor.Run(t, "sync")
		for i := range all {
			c, start := all[(i+round)%len(all)], time.Now()
			c.store()
			c.times = append(c.times, time.Since(start))
		}
		for _, n := range []*node{webNode, thinNode} {
			note, sent := n.lastPoint("web")
			t.Logf("RESULT read %.2f MB, sent %.2f MB", float64(note.Read())/1e6, float64(sent)/1e6)
			if float64(note.Read()) > 0.015*data+2e6 {
				t.Error("expected at most 1.5 % of the data and 2 MB")
			}
		}
	}
	for _, c := range all {
		t.Logf("RESULT %s: %.2f s of %v", c.name, c.median().Seconds(), c.times)
	}
	t.Logf("RESULT memory: %d MB, with the thin disk %d MB", webNode.peakMemory()/1e6, thinNode.peakMemory()/1e6)
	if machine.median() > min(peer.median(), path.median()/2) {
		t.Error("expected at most the time of virtnbdbackup, and half that of the path")
	}
	if ofThin.median() > 2*machine.median() || thinNode.peakMemory() >= 512e6 {
		t.Error("expected at most twice the time for the thin disk, and less than 512 MB of memory")
	}
	for n, m := range map[*node]*hypervisor.Machine{webNode: web, thinNode: thin} {
		n.expect(0, "restore web --prefix vdb.raw --to "+folder+"/"+m.Name)
		must(t, hypervisor.Compare(m.Image("vdb"), folder+"/"+m.Name+"/vdb.raw"))
	}
}
