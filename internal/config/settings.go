package config

import (
	"io/fs"
	"net/netip"

	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/dnsserver"
	"github.com/scloudstack/pharos/drill"
	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/probe"
	"github.com/scloudstack/pharos/probe/hosts"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/zones"
	"github.com/scloudstack/pharos/zones/transfer"
	"github.com/scloudstack/pharos/zones/update"
)

// DefaultDataDir is the default directory for the state of a node.
const DefaultDataDir = "/var/lib/pharos"

// secondDataDir is the data folder of pharos-replicate.service.
const secondDataDir = "/var/lib/pharos-replicate"

// Options complement or override the configuration files.
type Options struct {
	// Node and DataDir come from flags. If they are empty, PHAROS_NODE and PHAROS_DATA_DIR
	// apply, then node.name and node.data_dir.
	Node    string
	DataDir string
	// AnyNode selects the first of nodes if none is named, with a warning. It is meant for
	// checks on other machines than the nodes.
	AnyNode bool
	// Starting makes unusable files of health checks, BGP peers and receivers of alarms warnings: the node
	// must answer DNS without them. It raises the alarm probes or files until they can be used.
	Starting bool
	// Getenv replaces os.Getenv unless it is nil.
	Getenv func(string) string
	// Hostname replaces the name of this host unless it is empty. Without another name, this node is
	// the one that is named like the host.
	Hostname string
	// FS replaces the file system of the host unless it is nil. The path for Load is then
	// inside FS.
	FS fs.FS
}

// Settings is a valid configuration with all defaults. It must not be changed after Load has
// returned it.
type Settings struct {
	Path  string   // main file, as given to Load
	Files []string // all files that were read, in order
	Texts [][]byte // contents of Files

	Node    Node
	Nodes   []Node // all nodes including Node, in the order of the file
	DataDir string
	KeyFile string // private key of the node, created at the first start
	Cluster Cluster
	Links   []Link
	Alarms  alert.Config
	Audit   Audit
	BGP     *BGP // nil unless this node has the bgp role

	Observe bool             // mode: observe; decide and log, but do not answer
	Compare []netip.AddrPort // live DNS servers to compare with, in mode observe

	API   api.Config
	DNS   dnsserver.Config
	Zones []zones.Spec // with absolute file names

	Transfer transfer.Config // see Secondaries for the keys that were missing at the start
	Updates  update.Config   // see UpdateKeys for the same

	// NodeGuessed reports that Node is only the first of Nodes: see Options.AnyNode.
	NodeGuessed bool

	AgentPort int // for the agent checks of HAProxy; 0 if there is none

	Replication replication.Config
	Databases   lag.Config
	Plans       plan.Config
	Drills      drill.Config
	Failover    failover.Config

	Policy  *policy.Config
	Targets []probe.Target // targets that this node checks, without duplicates
	Hosts   hosts.Config   // endpoints with a host; Targets has their checks too
	Absent  int            // number of warnings about unusable files, with AnyNode or FS

	digest        [32]byte
	steeredNames  map[string]steeredName // by name
	textNames     map[string]position    // of the names in dns.updates
	zonePositions map[string]position    // of the names of Zones
	fileNames     map[string]position    // positions of file names, by key
	missingURLs   []urlFile              // files of receivers that could not be used
}

// Digest returns a hash that is equal on all nodes with the same configuration. It ignores the
// section node, comments, formatting and the split into files, but not the order of entries.
func (s *Settings) Digest() [32]byte { return s.digest }

// FileProblem returns err at the position of the key that names the file, such as api.tls.cert_file.
func (s *Settings) FileProblem(key string, err error) policy.Problem {
	return s.fileNames[key].problem(key + ": " + err.Error())
}

// FileProblems returns errs with their positions in the configuration.
func (s *Settings) FileProblems(errs api.FileErrors) policy.Problems {
	located := make(policy.Problems, len(errs))
	for i, e := range errs {
		located[i] = s.FileProblem(e.Key, e.Err)
	}
	return located
}

// Gossips reports whether the node communicates with other nodes.
func (s *Settings) Gossips() bool { return s.Cluster.KeysFile != "" && len(s.Nodes) > 1 }
