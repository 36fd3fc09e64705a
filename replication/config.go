package replication

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/exclude"
)

// Config are the settings of a Replicator.
type Config struct {
	Node, Site string
	Nodes      []Node // with the role replicate
	// Signers are the nodes with a public key that are not exposed, by name.
	Signers map[string]Signer
	// Active is false on nodes without the role replicate. They copy nothing.
	Active bool
	// Folder is where pending changes are written.
	Folder   string
	Stores   map[string]Settings
	Datasets []Dataset
}

// Node is a node that may copy datasets.
type Node struct {
	Name, Site string
	Address    netip.AddrPort // on which it serves its directories; invalid if it has none
	DNS        bool           // it has that role too
}

// Dataset is a set of objects that is copied to other stores.
type Dataset struct {
	Name        string
	Source      Location
	Targets     []Location
	Incremental Schedule         // nil: only full runs
	Full        Schedule         // nil: only incremental runs
	RPO         time.Duration    // the goal; 0 if there is none
	Exclude     exclude.Patterns // of a copy, or of the recovery points of a path
	Deletes     bool             // propagate deletes
	MaxChange   float64          // share of the target that a run may overwrite or delete; see also backup.Source
	Trash       time.Duration    // how long overwritten and deleted objects are kept
	Bandwidth   uint64           // bits per second; 0: no limit
	RunOn       string           // the only node that copies; empty: any
	Points      *Points          // nil: objects are copied
	Service     string           // the store at the site that serves it is the source; empty: no service

	trust   *trust    // set by Config.Find and by the Replicator
	asOf    time.Time // see AsOf
	damaged []Choice  // see Replicator.Choose
}

// Location is a folder in a configured store.
type Location struct {
	Name string // of the store
	Settings
	Prefix string // empty, or ends with "/"
}

// Settings describe a store.
type Settings struct {
	Site string // where the store is; empty: nowhere in particular
	Node string // the only node with the directory; empty: see Site
	Dir  string // path of a directory, or empty for a bucket
	// Shared reports that the nodes of all sites can use the directory.
	Shared bool
	S3     store.S3
	// Servers are the nodes that serve the directory to the other nodes with the role replicate; nil if it is not served.
	Servers []store.Peer
	// ReadOnly reports that those nodes may only read the folder, and give orders.
	ReadOnly bool

	elsewhere bool          // this host lacks the directory; the same path is another store here
	client    *store.Client // nil unless this node reaches the directory through Servers
}

// Usable reports whether a node with the role replicate can write to the store.
func (s Settings) Usable(node, site string) bool {
	return s.Local(node, site) || len(s.Servers) > 0 && !s.ReadOnly
}

// Readable reports whether a node with the role replicate can read the store, and give orders in it.
func (s Settings) Readable(node, site string) bool {
	return s.Local(node, site) || len(s.Servers) > 0
}

// Open opens the store. All parts and commands do that here. In a directory, only regular files are objects: see
// Dataset.Open.
func (l Location) Open() (objects.Place, error) {
	var s store.Store
	var err error
	switch {
	case l.client != nil:
		s, err = l.client.Open(l.Name, l.Dir, l.Servers)
	case l.elsewhere:
		err = fmt.Errorf("it is the directory %s of %s, which this host can't reach: repeat the command there", l.Dir, cmp.Or(l.Node, l.Site))
	case l.Dir != "":
		s, err = store.OpenDir(l.Dir, l.Prefix)
	default:
		s, err = store.OpenS3(l.S3)
	}
	if err != nil {
		return objects.Place{}, fmt.Errorf("store %s: %w", l.Name, err)
	}
	return objects.Place{Store: s, Prefix: l.Prefix}, nil
}

// Open opens the folder of the dataset in a store. For a copy, a directory is a store.Tree.
func (d Dataset) Open(l Location) (objects.Place, error) {
	at, err := l.Open()
	if err == nil && d.traits().sourceIsStore {
		at.Store = store.AsTree(at.Store, store.Tree{Top: []byte(l.Prefix), Exclude: d.Exclude})
	}
	return at, err
}

// Target returns the target in the store with this name, or the first target if the name is empty.
func (d Dataset) Target(name string) (Location, error) {
	names := make([]string, len(d.Targets))
	for i, t := range d.Targets {
		names[i] = t.Name
		if name == "" || name == t.Name {
			return t, nil
		}
	}
	return Location{}, fmt.Errorf("dataset %s is not copied to %q: expected %s", d.Name, name, strings.Join(names, " or "))
}

// Eligible reports whether a node may copy the dataset to the target.
func (d Dataset) Eligible(target Location, node, site string) bool {
	allowed := d.RunOn == "" || d.RunOn == node
	return d.reaches(node, site) && target.Usable(node, site) && allowed
}

// Eligible returns the names of the nodes that may copy a dataset to any of these targets.
func (c Config) Eligible(d Dataset, targets ...Location) []string {
	var names []string
	for _, n := range c.Nodes {
		if slices.ContainsFunc(targets, func(t Location) bool { return d.Eligible(t, n.Name, n.Site) }) {
			names = append(names, n.Name)
		}
	}
	return names
}

// elsewhere adds the nodes that may copy a dataset to the reason why this node can't.
func (c Config) elsewhere(d Dataset, reason error) error {
	return fmt.Errorf("dataset %s: %w: repeat the command on %s", d.Name, reason, strings.Join(c.Eligible(d, d.Targets...), " or "))
}

// Find returns the dataset with this name. Its methods verify the records in stores with the keys in c.
func (c Config) Find(name string) (Dataset, error) {
	for _, d := range c.Datasets {
		if machine, isMember := d.machineOf(name); isMember { // also a former one, whose recovery points stay
			d = d.member(machine)
		}
		if d.Name == name {
			d.trust = cmp.Or(d.trust, c.readOnly())
			return d, nil
		}
	}
	return Dataset{}, fmt.Errorf("%w %q", ErrUnknown, name)
}
