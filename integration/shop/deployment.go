package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/testkit"
)

// deployment is examples/shop in the lab.
type deployment struct {
	t        lab.TB
	engine   engine
	lab      *lab.Lab
	sites    []*site
	internet *lab.Machine // of the customer, the resolver and the receiver of alarms
	readme   string
	variant
}

// variant has the differences between the deployments of nights.
type variant struct {
	size
	app      *application
	restores bool // "Restores instead of copies" of the README
	lock     bool // the vault has Object Lock
	volatile bool // nodes and database servers lose their unsynced data with the power
}

// size is the load of a night.
type size struct {
	orders time.Duration // between two of them
	mib    int           // of the ballast
	rounds int           // of the step interrupt
}

var usualSize = size{orders: time.Second / 10, mib: 4, rounds: 1}

// variantFor returns the variant that a script needs.
func variantFor(script string, s size) variant {
	has := func(word string) bool { return regexp.MustCompile(`(?m)^` + word + `( |$)`).MatchString(script) }
	return variant{size: s, app: &ownShop, restores: has(withRestores), lock: has(withLock), volatile: has("off")}
}

// site has the machines of one data center.
type site struct {
	name, node, store string
	number            int
	address           netip.Addr   // of the shop
	edge, database    *lab.Machine // see examples/shop/README.md
	router            *lab.Machine // nil at remote
	restorer          string       // the node on the database host; "" if there is none
	second            string       // the second node on the edge host; "" if there is none
}

// nodeUnits returns the units of the nodes on the edge host.
func (s *site) nodeUnits() string {
	if s.second == "" {
		return "pharos"
	}
	return "pharos pharos-replicate"
}

// webhook is the address in the configuration of the example.
var webhook = netip.MustParseAddrPort("192.0.2.100:8080")

// deploy builds the network and the machines, and sets the shop up as its README says.
func deploy(t lab.TB, e engine, seed uint64, v variant) *deployment {
	t.Helper()
	topology := lab.Default()
	topology.Bare, topology.Cores, topology.Seed = true, true, seed
	topology.Links[0].To.Delay = 150 * time.Microsecond // 30 km of fiber
	d := &deployment{t: t, engine: e.installed(t), lab: lab.New(t, topology), variant: v}
	d.readme = d.document("examples/shop/README.md") + d.document("examples/applications/README.md")
	for _, spec := range topology.Sites {
		d.addSite(spec)
	}
	d.internet = d.lab.AddInternetMachine("internet", webhook.Addr())
	t.Cleanup(d.printLogs)
	d.copyRepository()
	d.must(d.step(d.internet, nil, "secrets"))
	if v.restores {
		d.must(d.step(d.internet, nil, "restores"))
	}
	if v.app.foreign() {
		d.must(d.step(d.internet, nil, "other application"))
	}
	d.must(parallel(d.installDatabases, d.installEdges, d.installResolver))
	if v.app.foreign() {
		d.must(d.step(d.sites[0].edge, nil, v.app.name+" schema"))
	}
	if v.lock {
		d.must(d.lockVault())
	}
	if v.restores {
		d.must(d.installRestorers())
	}
	if v.app.foreign() {
		d.must(d.forSites(d.sites, d.installApplication))
	}
	d.must(d.forSites(d.sites, func(s *site) error { return d.step(s.edge, s, "node") }))
	d.awaitNodes(d.sites...)
	return d
}

func (d *deployment) addSite(spec lab.SiteSpec) {
	at, node := d.lab.Site(spec.Name), spec.Nodes[0].Name
	letter := node[len("edge-") : len(node)-1]
	s := &site{name: spec.Name, node: node, store: "files-" + letter, number: spec.Number, address: netip.MustParseAddr(spec.Public)}
	if second := "backup-" + letter + "1"; strings.Contains(d.readme, second) {
		s.second = second
	}
	s.edge, s.database = at.AddMachine(node, 5), at.AddMachine("db-"+letter, 20)
	if spec.Role == "production" {
		s.router = at.AddCoreMachine("core-" + letter)
		at.Publish(s.address, s.router)
	} else {
		at.Publish(s.address, s.edge)
	}
	d.sites = append(d.sites, s)
}

// site returns the site with a name, or that of a node.
func (d *deployment) site(name string) (*site, error) {
	for _, s := range d.sites {
		if s.name == name || s.node == name {
			return s, nil
		}
	}
	return nil, fmt.Errorf("found %q, expected city-a, city-b or remote", name)
}

func (s *site) machines() []*lab.Machine {
	if s.router == nil {
		return slices.Compact([]*lab.Machine{s.edge, s.database}) // the same in docs/by-hand.md
	}
	return []*lab.Machine{s.edge, s.database, s.router}
}

func (s *site) socket() string { return testkit.Socket(s.edge.Path(nodeDisk)) }

func (d *deployment) awaitNodes(sites ...*site) {
	d.t.Helper()
	for _, s := range sites {
		testkit.Eventually(d.t, func() error { return testkit.Ready(s.socket()) })
		if s.second != "" {
			testkit.Eventually(d.t, func() error { return testkit.Ready(testkit.Socket(s.edge.Path(secondFolder))) })
		}
	}
}

// copyRepository copies the example and the programs to the folder of the lab, which all machines share.
func (d *deployment) copyRepository() {
	d.t.Helper()
	shop := testkit.Path(d.t, "bin/shop")
	if _, err := os.Stat(shop); err != nil {
		d.t.Fatalf("%v: run CGO_ENABLED=0 go build -o bin/shop ./examples/shop/app", err)
	}
	copier := exec.Command("sh", "-ec", `
		mkdir -m 755 bin examples
		cp -R "$1/deploy" . && cp -R "$1/examples/shop" "$1/examples/applications" examples/ && chmod -R a+rX deploy examples
		grep -rlE "$4" deploy examples | xargs sed -Ei "s#$4#\1$5#g"
		install "$1/integration/shop/systemctl" bin/
		share() { ln "$1" "bin/$2" || install "$1" "bin/$2"; } # all labs then use the same pages of memory
		share "$("$1/integration/peers/versitygw" --which)" versitygw; share "$2" shop; share "$3" pharos`,
		"sh", testkit.Path(d.t, "."), shop, testkit.Program(d.t), documentedVersion.String(), testkit.PostgreSQLVersion(d.t))
	copier.Dir = d.lab.Dir()
	if out, err := copier.CombinedOutput(); err != nil {
		d.t.Fatalf("copy the repository: %v\n%s", err, out)
	}
	all := []*lab.Machine{d.internet}
	for _, s := range d.sites {
		all = append(all, s.machines()...)
	}
	for _, m := range all {
		_, err := run(m, `ln -s `+d.lab.Dir()+`/bin/* /usr/local/bin/
			rm -f /etc/hosts /etc/resolv.conf; echo "127.0.0.1 localhost $HOSTNAME" >/etc/hosts`)
		d.must(err)
		d.keepCoverage(m)
	}
}

// installDatabases sets up the primary and its replicas.
func (d *deployment) installDatabases() error {
	primary, replicas := d.sites[:1], d.sites[1:]
	if d.restores {
		replicas = replicas[:1]
	}
	err := d.forSites(d.sites, func(s *site) error {
		_, err := run(s.database, newDisk(databaseDisk, d.volatile)+"systemctl start ssh\n"+d.engine.install)
		return err
	})
	for _, step := range []struct {
		name string
		at   []*site
	}{{"host", d.sites}, {"primary", primary}, {"replica", replicas}} {
		if err != nil {
			return err
		}
		err = d.forSites(step.at, func(s *site) error { return d.step(s.database, s, d.engine.name+" "+step.name) })
	}
	return err
}

// installEdges sets up the core routers and the applications, and enters the keys of the nodes into
// the configuration.
func (d *deployment) installEdges() error {
	file := filepath.Join(d.lab.Dir(), "examples/shop/pharos.yaml")
	config, err := os.ReadFile(file)
	for _, s := range d.sites {
		if err == nil && s.router != nil {
			err = d.step(s.router, s, "router")
		}
		if err != nil {
			return err
		}
		var key string
		key, err = d.installEdge(s)
		config = withKey(config, s.node, key)
		if _, second, _ := strings.Cut(key, "ed25519:"); s.second != "" {
			config = withKey(config, s.second, second)
		}
	}
	// The setup of the database reads the file meanwhile.
	return errors.Join(err, os.WriteFile(file+".new", config, 0o644), os.Rename(file+".new", file))
}

// withKey returns a configuration with the public key that a node has printed.
func withKey(config []byte, node, printed string) []byte {
	key := regexp.MustCompile(`ed25519:\S+`).FindString(printed)
	return regexp.MustCompile(`(`+node+`: .*public_key: ")[^"]*`).ReplaceAll(config, []byte("${1}"+key))
}

// installPharos returns a script that does the same as docs/install.md. disk is a script that mounts the disk of the node.
func (d *deployment) installPharos(disk string) string {
	return `
		id pharos || useradd --system --user-group --home-dir /var/lib/pharos --shell /usr/sbin/nologin pharos
		mkdir -p /var/lib/pharos /etc/pharos
		` + disk + `
		install -d -m 750 -o pharos -g pharos /var/lib/pharos ` + secondFolder + `
		install -m 644 ` + d.lab.Dir() + `/deploy/pharos.service /etc/systemd/system/
		install -m 644 /etc/systemd/system/pharos{,-replicate}.service
		install -D -m 644 -t /etc/systemd/system/pharos-replicate.service.d ` + d.lab.Dir() + `/deploy/drop-ins/pharos-replicate/*
		`
}

// installEdge installs Pharos and the application, whose store has a disk of its own. It returns the
// lines with the public keys of its nodes.
func (d *deployment) installEdge(s *site) (key string, err error) {
	_, err = run(s.edge, d.installPharos(newDisk(nodeDisk, d.volatile))+newDisk("/srv", false))
	if err == nil && unix.Setxattr(s.edge.Path("/srv"), "user.test", nil, 0) != nil { // tmpfs before Linux 6.6
		_, err = run(s.edge, `install -d -m 777 /srv/metadata; sed -i '1a export VGW_META_SIDECAR=/srv/metadata' --follow-symlinks /usr/local/bin/systemctl`)
	}
	if err == nil {
		err = os.WriteFile(s.edge.Path("/etc/resolv.conf"), []byte(d.nameServers(s)), 0o644)
	}
	if err == nil && d.app.foreign() {
		err = errors.Join(d.app.unpack(d, s.edge), d.step(s.edge, s, "vault"))
	} else if err == nil {
		err = d.step(s.edge, s, "application")
	}
	if err != nil {
		return "", err
	}
	return run(s.edge, d.script(s, "key"))
}

// nameServers returns the resolv.conf of an edge host, which asks its own node first.
func (d *deployment) nameServers(s *site) string {
	text := "options timeout:1 attempts:1\nnameserver 127.0.0.1\n"
	for _, other := range d.sites {
		if other != s {
			text += fmt.Sprintf("nameserver %s\n", other.edge.Address)
		}
	}
	return text
}

// installResolver starts Unbound, to which shop.example is delegated.
func (d *deployment) installResolver() error {
	config := `server:
  interface: 127.0.0.1
  module-config: iterator
  do-ip6: no
  use-syslog: no
  username: ""
  chroot: ""
stub-zone:
  name: shop.example
`
	for _, s := range d.sites {
		config += fmt.Sprintf("  stub-addr: %s\n", s.edge.Address)
	}
	if err := os.WriteFile(d.internet.Path("/etc/unbound/unbound.conf"), []byte(config), 0o644); err != nil {
		return err
	}
	_, err := run(d.internet, "systemctl start unbound")
	return err
}

// script returns a step of the README, with the variables of a site. The site may be nil.
func (d *deployment) script(s *site, step string) string {
	variables := "ENGINE=" + d.engine.name + " APP=" + d.app.name
	if s != nil {
		variables += fmt.Sprintf(" SITE=%s N=%d NODE=%s", s.name, s.number, s.node)
	}
	return fmt.Sprintf("cd %s/examples/shop; %s\n%s", d.lab.Dir(), variables, codeBlock(d.readme, "step: "+step))
}

// step runs a step of the README.
func (d *deployment) step(m *lab.Machine, s *site, name string) error {
	_, err := run(m, d.script(s, name))
	return err
}

// codeBlock returns the block of code below a comment in a document. If there is none, it returns a
// script that fails.
func codeBlock(document, comment string) string {
	m := regexp.MustCompile("(?s)<!-- " + regexp.QuoteMeta(comment) + " -->\n```[a-z]*\n(.*?)```").FindStringSubmatch(document)
	if m == nil {
		return fmt.Sprintf("echo 'the document has no block %s'; false", comment)
	}
	return m[1]
}

// documentedVersion matches the version of PostgreSQL in the paths and commands of Debian.
var documentedVersion = regexp.MustCompile(`(postgresql[/@]|pg_ctlcluster )[0-9]+`)

// document returns a file of the repository, with the installed version of PostgreSQL.
func (d *deployment) document(name string) string {
	d.t.Helper()
	return documentedVersion.ReplaceAllString(document(d.t, name), "${1}"+testkit.PostgreSQLVersion(d.t))
}

// document returns a file of the repository.
func document(t lab.TB, name string) string {
	t.Helper()
	text, err := os.ReadFile(testkit.Path(t, name))
	if err != nil {
		t.Fatalf("%v", err)
	}
	return string(text)
}

// run runs a script on a machine, and returns its standard output.
func run(m *lab.Machine, script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), testkit.Timeout)
	defer cancel()
	var stdout, stderr strings.Builder
	cmd := command(ctx, m, script)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return stdout.String(), fmt.Errorf("%s: %w: %s%s\nin: %s", m.Name(), err, &stdout, &stderr, strings.TrimSpace(script))
	}
	return stdout.String(), nil
}

// forSites calls a function for some sites at the same time.
func (d *deployment) forSites(sites []*site, do func(*site) error) error {
	var all errgroup.Group
	for _, s := range sites {
		all.Go(func() error { return do(s) })
	}
	return all.Wait()
}

// parallel calls some functions at the same time.
func parallel(functions ...func() error) error {
	var all errgroup.Group
	for _, f := range functions {
		all.Go(f)
	}
	return all.Wait()
}

func (d *deployment) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatalf("%v", err)
	}
}

// logs returns the logs of the nodes and the database servers, by name.
func (d *deployment) logs() map[string]testkit.Log {
	all := map[string]testkit.Log{}
	for _, s := range d.sites {
		all[s.node] = testkit.Log(s.edge.Path("/var/log/pharos.log"))
		if s.second != "" {
			all[s.second] = testkit.Log(s.edge.Path("/var/log/pharos-replicate.log"))
		}
		if s.store != "" {
			all[s.store] = testkit.Log(s.edge.Path("/var/log/versitygw.log"))
		}
		if d.app.foreign() {
			all["web-"+s.name] = testkit.Log(s.edge.Path(d.app.log))
		}
		if s.restorer != "" {
			all[s.restorer] = testkit.Log(s.database.Path("/var/log/pharos.log"))
		}
		all[s.database.Name()] = testkit.Log(s.database.Path(d.engine.log))
	}
	return all
}

func (d *deployment) printLogs() {
	if d.t.Failed() {
		for name, log := range d.logs() {
			log.Print(d.t, name)
		}
	}
}
