package demo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

const (
	// DefaultPort is where the demo's nodes answer DNS.
	DefaultPort = 5300

	defaultBalancers = 18080
)

// Demo runs a cluster of three sites on this machine.
type Demo struct {
	Dir     string // absolute path of its folder
	Port    int    // for DNS; 0 selects the port of the last run, or a free port
	Program string // path of pharos
	Say     string // command that starts pharos, for the examples that are printed
	Out     io.Writer
	// NoDatabase runs the demo without the database and the customer, also if PostgreSQL is installed.
	NoDatabase bool

	faults  atomic.Pointer[faults] // those of state, for readers that must not wait for mu
	started chan struct{}          // closed when the demo takes commands; the fields below are then set
	dropped bool                   // the table orders was missing at the start
	lacks   error                  // why there is no database although it is wanted

	// These are nil without a database.
	db       *database
	customer *customer
	window   net.Listener // for the customer's view of the shop

	out       sync.Mutex // protects Out
	mu        sync.Mutex // protects the fields below
	state     state
	balancers []*balancer
	edges     []*edge
	ready     int // number of nodes that have become ready
}

// Run runs the demo until ctx ends. The error of an ended ctx is nil.
func (d *Demo) Run(ctx context.Context) error {
	var err error
	d.state, err = openFolder(d.Dir)
	if err != nil {
		return err
	}
	d.started = make(chan struct{})
	control, err := openControl(d.Dir, d.do)
	if err != nil {
		return err
	}
	group, gctx := errgroup.WithContext(ctx)
	group.Go(func() error { return serveUntil(gctx, control.http, control.listener) })
	group.Go(func() error {
		if err := d.prepare(gctx); err != nil {
			return err
		}
		for _, e := range d.edges {
			group.Go(func() error { return e.keep(gctx) })
		}
		if d.db != nil {
			d.runBusiness(gctx, group)
		} else {
			close(d.started)
		}
		return nil
	})
	err = group.Wait()
	for _, b := range d.balancers {
		b.close()
	}
	if d.db != nil {
		d.db.stop() // after the nodes, which would begin a failover
	}
	if ctx.Err() != nil {
		d.sayf("\nThe demo has ended (%v). Its state is saved in %s.\n", context.Cause(ctx), d.Dir)
		return nil
	}
	return err
}

// prepare starts the load balancers and writes the files.
func (d *Demo) prepare(ctx context.Context) error {
	if err := d.choosePorts(); err != nil {
		return err
	}
	if err := errors.Join(d.save(), d.prepareDatabase(ctx)); err != nil {
		return err
	}
	keys, err := d.makeKeys(ctx)
	if err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	all, port, err := openBalancers(cmp.Or(d.state.Balancers, defaultBalancers))
	if err != nil {
		return err
	}
	d.balancers, d.state.Balancers = all, port
	for _, b := range all {
		b.broken.Store(slices.Contains(d.state.Broken, b.name))
		killed := slices.Contains(d.state.Killed, b.name)
		if killed {
			b.close()
		}
		d.edges = append(d.edges, &edge{site: b.site, d: d, killed: killed, turned: make(chan struct{}, 1)})
	}
	if d.db != nil {
		err = d.openShops()
	} else {
		err = makeStores(d.Dir)
	}
	if err != nil {
		return err
	}
	edited, err := d.state.generate(d.Dir, d.Program, keys)
	if err != nil {
		return err
	}
	if err := d.save(); err != nil {
		return err
	}
	return d.introduce(edited)
}

// choosePorts selects the ports for DNS, gossip and the measurement of links.
func (d *Demo) choosePorts() error {
	d.Port = cmp.Or(d.Port, int(d.state.Port))
	gossip, stamp := int(d.state.Gossip), int(d.state.Stamp)
	for _, p := range []*int{&d.Port, &gossip, &stamp} {
		if *p == 0 {
			port, err := freePort()
			if err != nil {
				return err
			}
			*p = port
		}
	}
	d.state.Port, d.state.Gossip, d.state.Stamp = uint16(d.Port), uint16(gossip), uint16(stamp)
	return portFree(d.Port)
}

// freePort finds a port that is free for UDP and TCP on the address of each node. It is below the ports
// that the kernel gives to connections, which could take it while a node is not running.
func freePort() (int, error) {
	var err error
	for range 20 {
		port := 8000 + rand.IntN(10000)
		if err = portFree(port); err == nil {
			return port, nil
		}
	}
	return 0, fmt.Errorf("no free port: %w", err)
}

// portFree returns an error if a node could not listen on the port. The nodes would report it only
// in their logs.
func portFree(port int) error {
	for _, s := range sites {
		at := netip.AddrPortFrom(s.at, uint16(port)).String()
		u, err := net.ListenPacket("udp", at)
		if err != nil {
			return fmt.Errorf("port %d of %s is in use: select another with --port: %w", port, s.at, err)
		}
		l, err := net.Listen("tcp", at)
		if err != nil {
			_ = u.Close()
			return fmt.Errorf("port %d of %s is in use: select another with --port: %w", port, s.at, err)
		}
		if err := errors.Join(u.Close(), l.Close()); err != nil {
			return fmt.Errorf("port %d: %w", port, err)
		}
	}
	return nil
}

// do carries out a control command, and writes its effect to out. With a database, it also waits
// until the cluster has reacted, so that the next command can follow at once.
func (d *Demo) do(ctx context.Context, out io.Writer, verb string, names []string) error {
	if slices.Contains(serverVerbs, verb) {
		return d.controlServer(ctx, verb, names)
	}
	select {
	case <-d.started:
	case <-ctx.Done():
		return ctx.Err()
	}
	if verb == "kill" && d.db != nil && d.faults.Load().none() {
		_ = await(ctx, arriveWithin, func() error { return d.arrived(ctx) }) // so that one story ends before the next
	}
	write := func(text string, failure error) error {
		_, err := io.WriteString(out, text)
		return errors.Join(failure, err)
	}
	now := time.Now()
	switch {
	case (verb == "orders" || verb == "drop-table") && d.db == nil:
		return errors.New("this demo has no database, and so no customer")
	case verb == "orders":
		if d.faults.Load().none() { // so that the replicas are rebuilt after a restore, before the next failure
			_ = await(ctx, recoverWithin, func() error { return d.eachNode(ctx, canMoveAgain) })
		}
		return write(d.story(ctx, time.Time{}))
	case verb == "drop-table":
		return write(d.dropTable(ctx))
	}
	var lines strings.Builder
	for _, name := range names {
		if err := d.change(ctx, verb, name); err != nil {
			return err
		}
		line := done(verb, name, d.db != nil)
		d.sayf("%s  %s\n", clock(), line)
		lines.WriteString(line + "\n")
	}
	if _, err := io.WriteString(out, lines.String()); err != nil || d.db == nil {
		return err
	}
	after := d.afterFailure
	if verbs[verb].repairs {
		after = d.afterRepair
	}
	return write(after(ctx, now))
}

// controlServer carries out one of serverVerbs at the site in the first argument. Nodes ask for it,
// also before the demo takes other commands.
func (d *Demo) controlServer(ctx context.Context, verb string, args []string) error {
	d.mu.Lock()
	running := len(d.edges) > 0 && d.db != nil
	d.mu.Unlock()
	if !running || len(args) == 0 || siteIndex(args[0]) < 0 {
		return errors.New("expected the site of a database server")
	}
	s := d.db.servers[siteIndex(args[0])]
	switch verb {
	case "stop-database":
		d.sayf("%s  %s: the database is stopped for a restore.\n", clock(), s.name)
		return s.shutDown(ctx)
	case "start-database":
		return s.serve(ctx)
	}
	d.sayf("%s  %s: the database is rebuilt as a replica of %s.\n", clock(), s.name, args[len(args)-1])
	return s.rebuild(ctx, args[1:])
}

// change causes or repairs a failure, and saves the new state.
func (d *Demo) change(ctx context.Context, verb, name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	var err error
	switch verb {
	case "fail", "repair":
		b := d.balancers[siteIndex(name)]
		b.broken.Store(verb == "fail")
		mark(&d.state.Broken, name, verb == "fail")
	case "kill":
		d.kill(name)
	case "revive":
		err = d.revive(ctx, name)
	case "cut", "isolate":
		err = d.cut(ctx, linksOf(name), true)
	case "reconnect":
		err = d.cut(ctx, linksOf(name), false)
	}
	return errors.Join(err, d.save())
}

// save puts the faults of the state into effect, and writes it.
func (d *Demo) save() error {
	d.faults.Store(&faults{slices.Clone(d.state.Broken), slices.Clone(d.state.Killed), slices.Clone(d.state.Cut)})
	return d.state.save(d.Dir)
}

func (d *Demo) kill(name string) {
	i := siteIndex(name)
	mark(&d.state.Killed, name, true)
	d.balancers[i].close()
	d.edges[i].set(true)
	if d.db != nil {
		d.db.servers[i].kill()
	}
}

func (d *Demo) revive(ctx context.Context, name string) error {
	i := siteIndex(name)
	mark(&d.state.Killed, name, false)
	err := d.balancers[i].open()
	if d.db != nil {
		err = errors.Join(err, d.db.servers[i].start(ctx))
	}
	d.edges[i].set(false)
	return err
}

// cut starts or ends drills on the nodes at both ends of the links, so that they ignore each
// other's site.
func (d *Demo) cut(ctx context.Context, names []string, off bool) error {
	before := slices.Clone(d.state.Cut)
	for _, name := range names {
		mark(&d.state.Cut, name, off)
	}
	var all error
	for _, e := range d.edges {
		was, now := cutFrom(e.name, before), cutFrom(e.name, d.state.Cut)
		all = errors.Join(all, e.block(ctx, less(now, was), less(was, now)))
	}
	return all
}

func less(list, without []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return slices.Contains(without, s) })
}

// mark puts a name into a list or takes it out.
func mark(list *[]string, name string, in bool) {
	*list = slices.DeleteFunc(*list, func(s string) bool { return s == name })
	if in {
		*list = append(*list, name)
	}
}

// tellCuts tells a node that has started which links are cut now. Links that were reconnected while
// the node was down are unblocked. Drills that an operator started on the node stay.
func (d *Demo) tellCuts(ctx context.Context, e *edge, blocks []policy.BlockStatus) {
	d.mu.Lock()
	defer d.mu.Unlock()
	e.mu.Lock()
	e.told = e.child != nil
	e.mu.Unlock()
	var had []string
	for _, b := range blocks {
		if string(b.Node) == e.node && b.Reason == cutReason {
			had = append(had, string(b.Site))
		}
	}
	now := cutFrom(e.name, d.state.Cut)
	if err := e.block(ctx, now, less(had, now)); err != nil {
		e.sayf("can't apply the cut links: %v", err)
	}
}

// oneReady counts a node that has become ready, and prints the examples after the last node.
func (d *Demo) oneReady() {
	d.mu.Lock()
	d.ready++
	all := d.ready == len(sites)-len(d.state.Killed)
	d.mu.Unlock()
	if all && d.db == nil {
		d.invite()
	}
}

func (d *Demo) sayf(format string, args ...any) {
	d.out.Lock()
	defer d.out.Unlock()
	fmt.Fprintf(d.Out, format, args...)
}

func clock() string { return time.Now().Format(time.TimeOnly) }

// introduce prints the sites, links and configuration.
func (d *Demo) introduce(edited []string) error {
	d.sayf("Pharos demo: three sites on this machine. Ctrl-C ends it; only the folder %s remains.\n\n", d.Dir)
	if d.db != nil && d.db.owner != nil {
		d.sayf("PostgreSQL runs as the user nobody, so its data is in %s.\n\n", d.db.dir)
	}
	for i, b := range d.balancers {
		note := ""
		if b.role == "standby" {
			note = ": gets traffic only by an operator's order"
		}
		if b.broken.Load() {
			note += " (load balancer failed)"
		}
		if d.edges[i].killed {
			note += " (killed)"
		}
		if d.db != nil {
			note = ", PostgreSQL" + note
		}
		d.sayf("  %-7s node %s at %s, load balancer http://%s  %s%s\n", b.name, b.node, b.at, netip.AddrPortFrom(b.address, b.port), b.role, note)
	}
	for _, l := range links {
		note := ""
		if slices.Contains(d.state.Cut, l.Name) {
			note = " (cut)"
		}
		d.sayf("  %-7s link %s – %s%s\n", l.Name, l.Between[0], l.Between[1], note)
	}
	path := filepath.Join(d.Dir, configFile)
	text, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("demo: %w", err)
	}
	if d.db != nil {
		d.sayf("\nThe nodes' configuration is %s.\n\n", path)
	} else {
		d.sayf("\nThe nodes' configuration, %s:\n\n%s\n", path, indented(text))
	}
	for _, path := range edited {
		d.sayf("%s was edited, so it is not replaced. Delete it to get the default again.\n", path)
	}
	return nil
}

// invite prints commands to try.
func (d *Demo) invite() {
	d.sayf(`
Query any node from another terminal:
  dig @127.0.0.1 -p %d www.shop.example +short      (127.0.0.2 is edge-b, 127.0.0.3 edge-r)
Cause a failure, and undo it:
  %[2]s demo fail city-a%[3]s      · repair city-a
  %[2]s demo kill city-a%[3]s      · revive city-a
  %[2]s demo cut dwdm%[3]s         · isolate remote · reconnect dwdm
Watch the cluster:
  %[2]s status --watch --data-dir %[4]s --node edge-b
  %[2]s dashboard --data-dir %[4]s --node edge-r     (in a browser)
Set an answer by hand, on any node:
  %[2]s override set www.shop.example --site remote --reason "a test" --data-dir %[4]s
Rehearse the move in a sandbox:
  %[2]s drill to-remote --data-dir %[4]s
Move the shop with its files to the remote site, and return:
  %[2]s switchover to-remote --reason "a test" --data-dir %[4]s
  %[2]s failback to-remote --reason "a test" --data-dir %[4]s

`, d.Port, d.Say, d.dirFlag(), d.Dir)
	if d.lacks != nil {
		d.sayf("%s\n\n", words.Sentence(d.lacks.Error()))
	}
}

// dirFlag returns the flag that the demo's commands need to find its folder, or "" for the default.
func (d *Demo) dirFlag() string {
	if d.Dir == DefaultDir() {
		return ""
	}
	return " --data-dir " + d.Dir
}

// DefaultDir returns the folder of a demo if no flag selects another.
func DefaultDir() string {
	if data := os.Getenv("XDG_DATA_HOME"); filepath.IsAbs(data) {
		return filepath.Join(data, "pharos-demo")
	}
	if home := os.Getenv("HOME"); filepath.IsAbs(home) {
		return filepath.Join(home, ".local", "share", "pharos-demo")
	}
	return filepath.Join(os.TempDir(), fmt.Sprintf("pharos-demo-%d", os.Getuid()))
}
