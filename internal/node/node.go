package node

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/dnsserver"
	"github.com/scloudstack/pharos/drill"
	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/disk"
	"github.com/scloudstack/pharos/internal/notify"
	"github.com/scloudstack/pharos/internal/observe"
	"github.com/scloudstack/pharos/internal/web"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/fencer"
	"github.com/scloudstack/pharos/replication/restorer"
	"github.com/scloudstack/pharos/zones"
	"github.com/scloudstack/pharos/zones/serial"
	"github.com/scloudstack/pharos/zones/transfer"
	"github.com/scloudstack/pharos/zones/update"
)

// stopWithin limits how long the node waits for a part that may hang on the disk. Later parts are
// stopped anyway.
const stopWithin = 10 * time.Second

// Options are the settings of a node that come from the command line.
type Options struct {
	Load    config.Options // for each reload of the configuration
	Version api.Version
	Log     *slog.Logger

	// Volatile accepts orders in memory only while the disk can't be written.
	Volatile bool
	// DropPrivileges drops, for the whole process, all capabilities that no part of the node
	// needs.
	DropPrivileges bool
	// Rejected lists the errors of the configuration on disk if the node starts with LastSettings.
	Rejected policy.Problems
	// Hangup delivers the signals that reload the configuration. It may be nil.
	Hangup <-chan os.Signal
}

// Node is a running node.
type Node struct {
	opt       Options
	log       *slog.Logger
	started   time.Time
	manager   serviceManager
	loading   mutex         // held while configuration or zones are loaded, which may take long
	deploying mutex         // held while an order or a deployment changes answers
	comparing mutex         // held while files are compared with the running configuration: two comparisons would need twice the memory
	ready     chan struct{} // closed when DNS and the API are open
	reportNow chan struct{} // the node report has a change that a run waits for

	registry   *prometheus.Registry
	parts      []part // in start order; unchanged after New
	disk       *disk.Disk
	identity   *identityCheck
	keeper     *zones.Keeper
	loop       *loop
	probes     *probes
	links      *links
	findings   findings
	reports    reports
	folders    folders
	notifier   *notify.Notifier
	feed       *alert.Feed       // audit records to syslog
	gossip     *gossip           // nil if there are no other nodes
	dns        *dnsserver.Server // nil in mode observe, and without the dns role
	primary    *transfer.Primary // nil if dns is nil
	publisher  *serial.Publisher // nil if dns is nil
	updates    *update.Handler   // nil if dns is nil
	editor     zones.Editor      // used by the loop only
	served     []*zones.Zone     // with the records of entries; used by the loop only
	serials    map[string]uint32 // of the zones with secondaries; used by the loop only
	announcer  *announcer        // nil in mode observe, and without the bgp role
	observer   *observe.Observer // nil unless in mode observe
	replicator *replication.Replicator
	restorer   *restorer.Restorer
	trials     *restorer.Asker
	fencer     *fencer.Fencer
	lag        *lag.Prober
	handover   *replication.Handover
	roles      *replicaset.Publisher
	guard      *replicaset.Guard
	plans      *plan.Runner
	drills     *drill.Manager
	promoter   *promoter
	dashboard  *web.Dashboard
	zoneKeys   zoneKeys
	trial      trial
	copies     configCopies
	mainFile   string // path of the configuration, as given

	mu      sync.Mutex
	current nodeState // guarded by mu
}

// New opens the data folder, loads the zones and makes the first decision. It opens no network
// socket: Run does. Call Close instead if the node is never run.
func New(settings *config.Settings, opt Options) (*Node, error) {
	n := &Node{
		opt: opt, log: opt.Log, started: clock(),
		manager: newServiceManager(opt.Log), loading: newMutex(), deploying: newMutex(), comparing: newMutex(), ready: make(chan struct{}),
		trial: trial{changed: make(chan struct{}, 1)}, reportNow: make(chan struct{}, 1),
	}
	d, st, err := disk.Open(settings.DataDir, clock, n.log)
	if err != nil {
		return nil, err
	}
	n.disk = d
	if err := n.build(settings, st); err != nil {
		d.Close()
		return nil, err
	}
	return n, nil
}

// Close releases the data folder of a node that was never run.
func (n *Node) Close() { n.disk.Close() }

// build creates the parts without starting them.
func (n *Node) build(settings *config.Settings, st disk.Stored) error {
	reg := prometheus.NewRegistry()
	n.registry = reg
	reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	var err error
	n.keeper, err = zones.OpenKeeper(filepath.Join(settings.DataDir, "zones"))
	if err != nil {
		return err
	}
	n.mainFile = settings.Path
	n.loadKeyHistory(settings.DataDir)
	settings, wentBack := n.startSettings(settings, n.startsWithEarlyKeyStep(settings, st.Stamped))
	n.current.signing = firstSigningTimes(clockMemory(st).LastTrusted(st.Stamped), n.started)
	first := n.firstDeployment(settings)
	n.keeper.Take(first.loadedZones())
	n.current.running, n.current.rolledBack = first, wentBack
	if len(n.opt.Rejected) > 0 {
		n.current.failure = &api.ReloadFailure{At: n.started, Problems: n.opt.Rejected}
	}

	if err := n.makeParts(&builder{settings: settings, first: first, stored: st, reg: reg}); err != nil {
		return err
	}
	n.serve(n.state().revision, first)
	return reg.Register(collector{n})
}

// serve passes a revision to all parts. The loop calls it.
func (n *Node) serve(r *policy.Revision, d *deployment) {
	for _, p := range n.parts {
		if p.follow != nil {
			p.follow(r, d)
		}
	}
	n.updateState(func(s *nodeState) { s.revision = r })
}

// Run starts the parts and stops them when ctx ends or any of them fails.
func (n *Node) Run(ctx context.Context) error {
	if n.opt.DropPrivileges {
		if err := dropPrivileges(n.capabilities(), n.log); err != nil {
			n.disk.Close()
			return err
		}
	}
	return n.runParts(ctx)
}

// capabilities returns those that the node needs, also after a reload.
func (n *Node) capabilities() []cap.Value {
	keep := []cap.Value{cap.NET_BIND_SERVICE} // for DNS, the API and links
	for _, p := range n.parts {
		keep = append(keep, p.capabilities...)
	}
	return keep
}

func (n *Node) open() {
	n.updateState(func(s *nodeState) { s.ready = true })
	n.disk.Serving(!n.state().waitingForPeers)
	debug.FreeOSMemory() // loading needs more memory than serving
	close(n.ready)
	s := n.state()
	n.log.Info("ready", "node", s.running.settings.Node.Name, "dns", n.Addrs(), "socket", s.running.settings.API.Socket, "revision", s.revision.Number)
	n.manager.ready(fmt.Sprintf("revision %d", s.revision.Number))
}

// setWaiting records whether the node waits for its peers. While it does, the disk does not record
// the node as serving.
func (n *Node) setWaiting(waiting bool) {
	n.updateState(func(s *nodeState) { s.waitingForPeers = waiting })
	if n.state().ready {
		n.disk.Serving(!waiting)
	}
}

func (n *Node) stopping() {
	n.updateState(func(s *nodeState) { s.stopping = true })
	n.manager.stopping()
	n.log.Info("stopping")
}
