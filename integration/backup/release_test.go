package backup

import (
	"bytes"
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestDataOfReleases starts this program on the configuration, the data folders and the stores that
// each release has left, and the commit cf52b079 before them. CONTRIBUTING.md says how they are recorded.
func TestDataOfReleases(t *testing.T) {
	tier.System(t)
	t.Parallel()
	if version := testkit.Release(); version != "" {
		testkit.Frozen(t, "release-"+version+".tar.gz", func() []byte { return recordRelease(t) })
	}
	archives, _ := filepath.Glob("testdata/release-*.tar.gz") // the pattern is valid
	if len(archives) == 0 {
		t.Fatal("found no data of a release")
	}
	for _, archive := range archives {
		t.Run(filepath.Base(archive), func(t *testing.T) {
			c := newReleaseCluster(t)
			c.tar("-xf", archive)
			c.expectRestores()
			c.expectState()
			c.expectWork()
		})
	}
}

// releaseCluster has three nodes in a network namespace, so that their addresses are always free.
type releaseCluster struct {
	t       *testing.T
	dir     string
	a, b, r *testkit.Node
}

func newReleaseCluster(t *testing.T) *releaseCluster {
	on, err := host.New("release")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = on.Close() })
	dir := testkit.ShortDir(t)
	node := func(name string) *testkit.Node {
		n := testkit.NewNode(t, on, dir, name)
		// The state of a copy belongs to the path of its source. This path is the same on every machine.
		const here = "/proc/self/cwd"
		n.Wrapper = []string{"sh", "-c", `cd "$0" && exec "$1" serve --config $2/pharos.yaml --data-dir $2/$3 --node $3`, dir, testkit.Program(t), here, name}
		return n
	}
	return &releaseCluster{t, dir, node("edge-a"), node("edge-b"), node("edge-r")}
}

// tar keeps the times of files and the marks of copies, which git would lose.
func (c *releaseCluster) tar(args ...string) []byte {
	c.t.Helper()
	var messages bytes.Buffer
	cmd := exec.Command("tar", append([]string{"-C", c.dir, "-z", "--format=posix", "--xattrs", "--xattrs-include=user.*", "--numeric-owner"}, args...)...)
	cmd.Stderr = &messages
	out, err := cmd.Output()
	if err != nil {
		c.t.Fatalf("tar: %v: %s", err, &messages)
	}
	return out
}

// run runs a command once. Its output must match the patterns.
func (c *releaseCluster) run(n *testkit.Node, command string, patterns ...string) {
	c.t.Helper()
	if err := outputMatches(n, command, patterns); err != nil {
		c.t.Error(err)
	}
}

// await repeats a command until its output matches the patterns.
func (c *releaseCluster) await(n *testkit.Node, command string, patterns ...string) {
	c.t.Helper()
	testkit.Eventually(c.t, func() error { return outputMatches(n, command, patterns) })
}

func outputMatches(n *testkit.Node, command string, patterns []string) error {
	out, err := n.Run(strings.Fields(command)...)
	for _, p := range patterns {
		if err == nil && !regexp.MustCompile("(?m)"+p).MatchString(out) {
			err = fmt.Errorf("pharos %s: found no %q in\n%s", command, p, out)
		}
	}
	return err
}

func (c *releaseCluster) expectFile(name, want string) {
	c.t.Helper()
	if got, err := os.ReadFile(filepath.Join(c.dir, name)); err != nil || string(got) != want {
		c.t.Errorf("%s: found %q, %v, expected %q", name, got, err, want)
	}
}

// expectRestores restores each kind of dataset without a node.
func (c *releaseCluster) expectRestores() {
	c.run(c.a, "restore photos --to restored/photos --config pharos.yaml")
	c.expectFile("restored/photos/first.txt", "first")
	c.run(c.a, "restore vms --to restored/vms --config pharos.yaml")
	c.expectFile("restored/vms/disk.raw", "second state")
	c.run(c.a, "backup list vms --config pharos.yaml", `(?s)\n\d{4}-.*\n\d{4}-`)

	stock := newMariaDB(c.t)
	testkit.WriteFiles(c.t, c.dir, map[string]string{"new.dsn": stock.dsn("root")})
	c.run(c.a, "restore stock --dsn-file new.dsn --config pharos.yaml", "The log is complete to ")
	if got := stock.sql("SELECT GROUP_CONCAT(v ORDER BY v) FROM stock.t"); got != "1,2" {
		c.t.Errorf("found the rows %q, expected 1 from the base backup and 2 from the log", got)
	}
	c.expectPostgreSQL()
}

// expectPostgreSQL restores the database orders. Only a server of the recorded major version can read its rows.
func (c *releaseCluster) expectPostgreSQL() {
	orders := newPostgreSQL(c.t)
	out, err := c.a.Run("restore", "orders", "--to", orders.dir+"/new/data", "--config", "pharos.yaml")
	_, start, found := strings.Cut(out, "when it has recovered:\n")
	if err != nil || !found || !strings.Contains(out, "The log is complete to ") {
		c.t.Fatalf("%v: %s", err, out)
	}
	recorded, err := os.ReadFile(orders.dir + "/new/data/PG_VERSION")
	installed, errInstalled := exec.Command(postgresBin(c.t)+"postgres", "--version").Output()
	if err := errors.Join(err, errInstalled); err != nil {
		c.t.Fatal(err)
	}
	if !strings.Contains(string(installed), ") "+strings.TrimSpace(string(recorded))+".") {
		c.t.Logf("the backup is of PostgreSQL %s, so %s can't start on it", bytes.TrimSpace(recorded), bytes.TrimSpace(installed))
		return
	}
	orders.operate(start)
	if got := orders.sql("SELECT string_agg(v::text, ',' ORDER BY v) FROM stock.t"); got != "1,2" {
		c.t.Errorf("found the rows %q in PostgreSQL, expected 1 from the base backup and 2 from the log", got)
	}
}

// expectState starts one node alone, so that all its knowledge is from its own folder. The records
// in the audit log are those of another node, which can't delete them for their age meanwhile.
func (c *releaseCluster) expectState() {
	c.r.Start()
	c.run(c.r, "override list", `^service/mail +site city-a`, `recorded-override`)
	c.run(c.r, "status", `recorded-drain`)
	c.run(c.r, "plan report", `to-remote`, `recorded-switchover`)
	c.expectVerifiedReport()
	c.run(c.r, "audit list --kind order", `recorded-drain`)
	c.run(c.r, "audit verify")
}

// expectVerifiedReport writes the page of the recorded run, and verifies it.
func (c *releaseCluster) expectVerifiedReport() {
	page, err := c.r.Run("plan", "report", "-o", "html")
	if err != nil {
		c.t.Fatal(err)
	}
	testkit.WriteFiles(c.t, c.dir, map[string]string{"report.html": page, "changed.html": strings.Replace(page, "recorded-", "Recorded-", 1)})
	c.run(c.r, "plan verify report.html --config pharos.yaml", `^Verified\.`, `^  run to-remote-\w+, signed by edge-r at `, `^Not proven:`)
	verify := c.r.Command("plan", "verify", "changed.html", "--config", "pharos.yaml")
	out, _ := verify.CombinedOutput() // the exit code is checked below
	signed := regexp.MustCompile(`(?s)^The text of the page is unchecked\..*\n +Reason +recorded-switchover\n`)
	if code := verify.ProcessState.ExitCode(); code != 3 || !signed.Match(out) || bytes.Contains(out, []byte("Verified")) {
		c.t.Errorf("found the exit code %d for a changed page, expected 3 and the signed facts:\n%s", code, out)
	}
}

// expectWork starts the other nodes, and changes everything that the release has stored.
func (c *releaseCluster) expectWork() {
	c.a.Start()
	c.b.Start()
	c.await(c.a, "explain www.shop.example", `^www\.shop\.example\. → 127\.0\.0\.3 `)
	c.await(c.a, "replication status photos", `^photos +remote +city-a +in sync`)

	// Without its mark, the copy of second.txt would count as a file of the application, and be kept.
	testkit.WriteFiles(c.t, c.dir, map[string]string{"stores/remote/photos/second.txt": "changed", "images/disk.raw": "third state"})
	c.run(c.r, "replication run photos --accept", `in sync`)
	c.expectFile("stores/city-a/photos/second.txt", "changed")
	c.run(c.a, "replication run vms --accept --full", `in sync`)
	c.run(c.a, "backup list vms", `(?s)\n\d{4}-.*\n\d{4}-.*\n\d{4}-`)

	c.run(c.a, "undrain site/city-b")
	c.run(c.a, "override clear --service mail")
	c.await(c.a, "failback to-remote --dry-run")
	c.run(c.b, "audit verify")
	if out, err := c.a.Run("alarm", "list"); err != nil || regexp.MustCompile(`damaged|trusted|entr(y|ies)`).MatchString(out) {
		c.t.Errorf("found the alarms %s, %v", out, err)
	}
}

// recordRelease works with a new cluster, and returns the archive of its files.
func recordRelease(t *testing.T) []byte {
	c, stock, orders := newReleaseCluster(t), createMariaDB(t), createPostgreSQL(t)
	orders.sql("INSERT INTO stock.t (v) VALUES (1)")
	stock.sql("INSERT INTO stock.t (v) VALUES (1)")
	stock.sql("TRUNCATE mysql.help_topic; TRUNCATE mysql.help_relation; TRUNCATE mysql.help_keyword") // most of a dump
	testkit.WriteFiles(t, c.dir, releaseFiles(t))
	testkit.WriteFiles(t, c.dir, map[string]string{"stock.dsn": stock.dsn("pharos_backup:change-me"), "orders.dsn": orders.dsn()})
	nodes := []*testkit.Node{c.a, c.b, c.r}
	for _, n := range nodes {
		n.Start()
	}
	c.await(c.a, "replication status", `^photos .* in sync`, `^vms .* in sync`, `^stock .* in sync`, `^orders .* in sync`)
	orders.sql("INSERT INTO stock.t (v) VALUES (2)")
	stock.sql("INSERT INTO stock.t (v) VALUES (2)")
	inserted := time.Now()
	testkit.WriteFiles(t, c.dir, map[string]string{"images/disk.raw": "second state"})
	c.run(c.a, "replication run vms --accept")

	c.await(c.a, "switchover to-remote --dry-run")
	c.run(c.a, "switchover to-remote --reason recorded-switchover")
	testkit.WriteFiles(t, c.dir, map[string]string{"stores/remote/photos/second.txt": "second"})
	c.run(c.a, "replication run photos")
	c.run(c.b, "override set --service mail --site city-a --reason recorded-override")
	c.run(c.b, "drain site/city-b --reason recorded-drain")
	c.await(c.r, "audit list --kind order", `recorded-drain`)
	testkit.Until(t, "the second row in the store", func() bool {
		all, err := (&node{Node: c.a}).status()
		return err == nil && all["stock"].CompleteTo.After(inserted) && all["orders"].CompleteTo.After(inserted)
	})
	if t.Failed() {
		t.FailNow() // or the archive would be kept
	}
	for _, n := range nodes {
		n.Stop(testkit.Timeout)
	}
	testkit.WriteFiles(t, c.dir, map[string]string{"stock.dsn": "pharos_backup:change-me@tcp(127.0.0.1:3306)/", "orders.dsn": "host=127.0.0.1 user=pharos_backup"})
	return c.tar("--sort=name", "-c", ".")
}

// releaseFiles returns the files with which a release is recorded. All keys are public.
func releaseFiles(t *testing.T) map[string]string {
	encode := base64.StdEncoding.EncodeToString
	files := map[string]string{
		"gossip.keys":                    encode([]byte("a test key, which is no secret!!")) + "\n",
		"recovery.key":                   "# A test key, which is no secret.\nAGE-SECRET-KEY-14T3YSJVY94CG9DN02L8GYU9AQNDZCW0LH97LY2QRCFCFSVPJCNJSLP489Z\n",
		"shop.zone":                      "$TTL 300\n@ SOA ns1 hostmaster 1 3600 600 604800 60\n@ NS ns1\nns1 A 127.0.0.1\n",
		"images/disk.raw":                "first state",
		"stores/city-a/photos/first.txt": "first",
		"stores/remote/readme":           "",
		"stores/vault/readme":            "",
	}
	config, err := os.ReadFile("testdata/release.yaml")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"edge-a", "edge-b", "edge-r"} {
		seed := fmt.Appendf(nil, "%-32s", "a test key, no secret: "+name)
		files[name+"/node.key"] = "ed25519-seed:" + encode(seed) + "\n"
		public := ed25519.NewKeyFromSeed(seed).Public().(ed25519.PublicKey)
		config = bytes.Replace(config, []byte("PUBLIC"), []byte("ed25519:"+encode(public)), 1)
	}
	files["pharos.yaml"] = string(config)
	return files
}
