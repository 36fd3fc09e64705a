package setup

import (
	"cmp"
	"net"
	"net/netip"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/deploy"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/appfolder"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

// dropIn is a file of deploy/drop-ins/pharos, with the values of a node for its sample values.
type dropIn struct {
	name   string
	paths  []string          // for ReadWritePaths
	values map[string]string // of other settings
}

// dropIns are those of one node, in the order in which they were needed.
type dropIns []*dropIn

// need adds a drop-in, unless it is there already, and paths for it.
func (all *dropIns) need(name string, paths ...string) *dropIn {
	i := slices.IndexFunc(*all, func(d *dropIn) bool { return d.name == name })
	if i < 0 {
		i, *all = len(*all), append(*all, &dropIn{name: name})
	}
	d := (*all)[i]
	d.paths = words.Unique(append(d.paths, paths...))
	return d
}

// DropIn returns one drop-in for systemd with all the privileges that a node needs for its configuration, and no others.
// It looks up the users and groups of databases and QEMU on this host.
func DropIn(s *config.Settings) string {
	var all dropIns
	if s.Node.Roles.BGP {
		all.need("bgp")
	}
	if s.Node.Libvirt != "" {
		all.need("machines").values = map[string]string{"SupplementaryGroups": groupOfQEMU()}
	}
	for _, d := range s.Replication.Datasets {
		all.forStores(s, d)
		all.forSource(s, d)
		all.forPlace(s, d)
	}
	for _, p := range s.Drills.Plans {
		if p.Node == s.Node.Name {
			all.need("drills", p.Dir)
		}
	}
	text := "# The privileges of the node " + string(s.Node.Name) + ", from: pharos systemd\n"
	for _, d := range all {
		text += "\n" + d.text()
	}
	if slices.ContainsFunc(all, func(d *dropIn) bool { return slices.ContainsFunc(d.paths, isInHome) }) {
		text += "\n# Some of these paths are in a home folder.\n[Service]\nProtectHome=read-only\n"
	}
	return text
}

func (all *dropIns) forStores(s *config.Settings, d replication.Dataset) {
	folders := s.ApplicationFolders()
	for _, l := range d.Stores() {
		path := s.Replication.LocalDirectory(l)
		switch {
		case path == "" || l.Name == "": // a path with recovery points is in no store
		case slices.ContainsFunc(folders, func(f appfolder.Folder) bool { return f.Path == path }):
			all.need("application-folders", renamable(s, l.Dir))
		case l.Name == d.Source.Name:
			all.need("files")
		default:
			all.need("directories", l.Dir)
		}
	}
}

// renamable returns the folder above a place of the node, or else the path itself. systemd makes it a mount point.
func renamable(s *config.Settings, path string) string {
	for _, d := range s.Replication.Datasets {
		if at, _ := d.PlaceAt(string(s.Node.Site)); at.Node == string(s.Node.Name) && at.Path == path {
			resolved, _ := safepath.Resolve(path) // a refused link must not open another folder to the node
			return filepath.Dir(cmp.Or(resolved, path))
		}
	}
	return path
}

func (all *dropIns) forSource(s *config.Settings, d replication.Dataset) {
	if d.Source.Name != "" || !slices.Contains(s.Replication.Eligible(d, d.Targets...), string(s.Node.Name)) {
		return
	}
	onThisHost := func(l database.Login) bool {
		host, _, _ := net.SplitHostPort(l.Address) // a DSN file may name any host
		address, err := netip.ParseAddr(host)
		return err != nil || address == s.Node.Address || address == s.Node.Listen || address.IsLoopback()
	}
	switch db := d.Points.Database; {
	case db != nil && db.Engine == database.MariaDB && slices.ContainsFunc(db.Logins, onThisHost):
		all.need("mariadb-backup")
	case strings.HasPrefix(d.Source.Dir, "/dev/"):
		all.need("block-devices")
	case d.Source.Dir != "":
		all.need("files")
	}
}

func (all *dropIns) forPlace(s *config.Settings, d replication.Dataset) {
	at, there := d.PlaceAt(string(s.Node.Site))
	if !there || at.Node != string(s.Node.Name) || at.Path == "" {
		return
	}
	above := renamable(s, at.Path)
	if d.DatabaseName() == "" {
		all.need("restore-files", above)
		return
	}
	owner := ownerOfDatabase(d.Points.Database.Engine, at.Path)
	all.need("restore-database", above).values = map[string]string{"User": owner, "SupplementaryGroups": owner}
}

var systemFolders = []string{"/", "/etc", "/usr", "/usr/local", "/var", "/var/lib", "/var/spool", "/home"}

// text returns the file with the values of the node.
func (d *dropIn) text() string {
	file, _ := deploy.DropIns.ReadFile("drop-ins/pharos/" + d.name + ".conf") // a test reads them all
	var text strings.Builder
	for line := range strings.Lines(string(file)) {
		setting, _, _ := strings.Cut(line, "=")
		switch {
		case strings.HasPrefix(line, "# Replace the path"):
		case setting == "ReadWritePaths":
			for _, path := range d.paths {
				if slices.Contains(systemFolders, path) {
					text.WriteString("# WARNING: this folder has files of the system, so the node may be as good as root. Use a folder of its own.\n")
				}
				text.WriteString(setting + "=" + quoteForUnit("-"+path) + "\n")
			}
		case d.values[setting] != "":
			text.WriteString(setting + "=" + d.values[setting] + "\n")
		default:
			text.WriteString(line)
		}
	}
	return text.String()
}

// quoteForUnit returns a word as systemd.syntax(7) and systemd.unit(5) want it.
func quoteForUnit(word string) string {
	if word = strings.ReplaceAll(word, "%", "%%"); strings.ContainsAny(word, " \t\n\"'\\") {
		return strconv.Quote(word)
	}
	return word
}

func isInHome(path string) bool {
	return strings.HasPrefix(path+"/", "/home/") || strings.HasPrefix(path+"/", "/root/")
}

// groupOfQEMU returns that of Debian, of Red Hat and SUSE, or of Ubuntu; "" if this host has none of them.
func groupOfQEMU() string {
	for _, name := range []string{"libvirt-qemu", "qemu"} {
		u, err := user.Lookup(name)
		if err != nil {
			continue
		}
		if _, err := user.LookupGroup(name); err == nil {
			return name
		}
		if g, err := user.LookupGroupId(u.Gid); err == nil {
			return g.Name
		}
	}
	return ""
}

// ownerOfDatabase returns the owner of a data directory, or else the user of the engine's packages.
func ownerOfDatabase(engine database.Engine, path string) string {
	if info, err := safepath.Stat(path); err == nil {
		if u, err := user.LookupId(strconv.Itoa(int(info.Sys().(*syscall.Stat_t).Uid))); err == nil && u.Uid != "0" {
			return u.Username
		}
	}
	if engine == database.MariaDB {
		return "mysql"
	}
	return "postgres"
}
