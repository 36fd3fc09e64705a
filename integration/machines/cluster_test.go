package machines

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/store/storetest"
)

// cluster is a folder with a configuration, and nodes that run as the user of the hypervisors.
type cluster struct {
	t     *testing.T
	dir   string
	nodes []*node
	words []string // pairs of a word in the configuration and its replacement
}

// node is a Pharos node, and its hypervisor if it has one.
type node struct {
	*testkit.Node
	hv      *hypervisor.Hypervisor
	t       *testing.T
	address string
	entry   string // its line in the section nodes
}

// commonConfig precedes the configuration of each test.
const commonConfig = `cluster: {keys_file: gossip.keys}
dns: {listen: ["{address}:DNSPORT"], zones: [{name: shop.example, file: shop.zone}]}
encryption: {key_file: recovery.key}
`

// newCluster returns a cluster without nodes. Its folder has an empty folder vault, for a store.
func newCluster(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{t: t, dir: testkit.ShortDir(t)}
	c.words = []string{"DNSPORT", fmt.Sprint(testkit.FreePort(t)), "DIR", c.dir, "GUEST", hypervisor.HostElements}
	must(t, os.Chmod(c.dir, 0o755))
	must(t, os.Mkdir(c.dir+"/vault", 0o755))
	testkit.WriteFiles(t, c.dir, map[string]string{
		"gossip.keys": testkit.NewGossipKey(), "recovery.key": testkit.NewRecoveryKey(),
		"shop.zone": "@ 300 IN SOA ns1 hostmaster 1 3600 600 604800 300\n@ 300 IN NS ns1\nns1 300 IN A 127.0.0.1\n",
	})
	return c
}

// add adds a node with the roles dns, probe, replicate and plan. It is not running. hv may be nil.
func (c *cluster) add(name, site string, hv *hypervisor.Hypervisor) *node {
	c.t.Helper()
	n := &node{Node: testkit.NewNode(c.t, nil, c.dir, name), hv: hv, t: c.t, address: fmt.Sprint("127.0.85.", len(c.nodes)+1)}
	hypervisor.Admit(c.t, n.Node)
	libvirt := ""
	if hv != nil {
		libvirt = fmt.Sprintf(", libvirt: %q", hv.URI)
	}
	n.entry = fmt.Sprintf("  %s: {site: %s, address: %s, port: %d, public_key: %q, roles: [dns, probe, replicate, plan]%s}\n",
		name, site, n.address, testkit.FreePort(c.t), n.NewKey(), libvirt)
	c.nodes = append(c.nodes, n)
	return n
}

// bucket creates a bucket, and returns the value of a store for it. endpoint is the server's URL or a proxy.
func (c *cluster) bucket(s *storetest.Server, endpoint string) string {
	c.t.Helper()
	settings := s.Settings(c.t, "vault")
	hypervisor.Run(c.t, "cp", settings.CredentialsFile, c.dir+"/s3.credentials")
	return fmt.Sprintf("{s3: {endpoint: %q, bucket: %s, credentials_file: s3.credentials}}", endpoint, settings.Bucket)
}

// configure writes the configuration: commonConfig, the text and the nodes. DIR stands for the folder of the
// cluster, and GUEST for hypervisor.HostElements. words are more pairs of a word and its replacement.
func (c *cluster) configure(text string, words ...string) {
	c.t.Helper()
	text = strings.NewReplacer(append(words, c.words...)...).Replace(commonConfig+text) + "\nnodes:\n"
	for _, n := range c.nodes {
		text += n.entry
	}
	testkit.WriteFiles(c.t, c.dir, map[string]string{"pharos.yaml": text})
	hypervisor.Own(c.t, c.dir)
}

// start configures and starts all nodes, and waits until they are ready.
func (c *cluster) start(text string, words ...string) {
	c.t.Helper()
	c.configure(text, words...)
	for _, n := range c.nodes {
		n.Launch()
	}
	for _, n := range c.nodes {
		n.AwaitReady()
	}
}

// expect runs a command of pharos, checks its exit code and parts of its output, and returns the output.
func (n *node) expect(code int, command string, parts ...string) string {
	n.t.Helper()
	out, err := n.Run(strings.Fields(command)...)
	n.t.Logf("$ pharos %s\n%s", command, out)
	if exit, _ := errors.AsType[*exec.ExitError](err); (err == nil) != (code == 0) || exit != nil && exit.ExitCode() != code {
		n.t.Fatalf("found %v, expected the exit code %d", exit, code)
	}
	must(n.t, contains(out, parts...))
	return out
}

// await repeats a command of pharos until its output has all parts, and returns that output.
func (n *node) await(command string, parts ...string) (out string) {
	n.t.Helper()
	testkit.Eventually(n.t, func() error {
		out, _ = n.Run(strings.Fields(command)...)
		return contains(out, parts...)
	})
	return out
}

// decode runs a command of pharos with -o json, and decodes its output.
func (n *node) decode(command string, result any) error {
	out, err := n.Command(append(strings.Fields(command), "-o", "json")...).Output()
	if problem := json.Unmarshal(out, result); problem != nil {
		return fmt.Errorf("pharos %s: %w", command, errors.Join(err, problem))
	}
	return nil
}

func contains(text string, parts ...string) error {
	for _, part := range parts {
		if !strings.Contains(text, part) {
			return fmt.Errorf("expected %q in:\n%s", part, text)
		}
	}
	return nil
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
