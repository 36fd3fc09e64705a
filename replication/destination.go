package replication

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

// Destination has the facts about a path that decide whether a node can restore a dataset beside it, and replace it.
type Destination struct {
	Inspected  string `json:"inspected,omitempty"` // the path
	Free       uint64 `json:"free_bytes"`
	Compresses bool   `json:"compresses,omitempty"` // the file system does, or it has no known size
	MountPoint bool   `json:"mount_point,omitempty"`
	Device     bool   `json:"device,omitempty"`
	Folder     bool   `json:"folder,omitempty"`
	File       bool   `json:"file,omitempty"`
	// Mounts names some mount points inside the path, and Bound some that show it elsewhere.
	Mounts     string `json:"mounts,omitempty"`
	Bound      string `json:"bound,omitempty"`
	Unwritable string `json:"unwritable,omitempty"` // the error of the folder above the path
	Link       string `json:"link,omitzero"`        // the cause for which a link in the path is refused
	Key        string `json:"key,omitempty"`        // fingerprint
	KeyError   string `json:"key_error,omitempty"`
	// User owns the present data; 0 also if there is none.
	User uint32 `json:"user,omitempty"`
	// Chown reports that the node can give files to any owner. Otherwise, it can only to Owners, such as "33:33".
	Chown  bool     `json:"chown,omitempty"`
	Owners []string `json:"owners,omitempty"`
	// SetsCapabilities reports that the node can give files their capabilities.
	SetsCapabilities bool `json:"sets_capabilities,omitzero"`
	// Mapped has the owners of the last state that the node has tried.
	Mapped MappedOwners `json:"mapped,omitzero"`
	// Server is nil unless the dataset is a database.
	Server *dblog.Installation `json:"server,omitempty"`
	// Foreign reports that the data directory belongs to another user, as whom the node can't run a server.
	Foreign bool `json:"foreign,omitempty"`
}

// MappedOwners has the owners that the files of a state get on a host.
type MappedOwners struct {
	From     string   `json:"from,omitzero"` // Choice.Owners
	To       string   `json:"to,omitzero"`
	Warnings []string `json:"warnings,omitzero"` // see backup.OwnerMap
}

// MapOwners returns the owners that a restore to a path on this host gives the files.
func (c Choice) MapOwners(path string) MappedOwners {
	owners := strings.Fields(c.Owners)
	m := backup.MapOwners(c.Names, owners, path)
	shorten := func(text string) string { return fmt.Sprintf("%.300s", words.OneLine(text)) }
	return MappedOwners{c.Owners, strings.Join(words.Each(owners, m.Owner), " "), words.Each(m.Warnings, shorten)}
}

// owners returns the owners of a state at the destination. They keep their numbers until its node has tried it.
func (t Destination) owners(c Choice) MappedOwners {
	if t.Mapped.From == c.Owners {
		return t.Mapped
	}
	return MappedOwners{From: c.Owners, To: c.Owners}
}

// InspectDestination returns the facts about a path on this host. The path and the folders above it may be missing.
func (d Dataset) InspectDestination(path string) Destination {
	t := Destination{Inspected: path, Chown: hasCapability(unix.CAP_CHOWN), SetsCapabilities: hasCapability(unix.CAP_SETFCAP)}
	t.inspectFolder(filepath.Dir(path))
	groups, _ := os.Getgroups() // without them, the own group remains
	for _, group := range words.Unique(append([]int{os.Getegid()}, groups[:min(len(groups), 32)]...)) {
		t.Owners = append(t.Owners, fmt.Sprintf("%d:%d", os.Geteuid(), group))
	}
	err := t.inspectPath(path)
	if d.Points == nil {
		return t
	}
	if db := d.Points.Database; db != nil {
		t.Server = new(dblog.Inspect(db.Engine, path))
		t.Foreign = err == nil && os.Geteuid() != 0 && int(t.User) != os.Geteuid()
	}
	if key, err := backup.ReadKey(d.Points.KeyFile); err != nil {
		t.KeyError = err.Error()
	} else {
		t.Key = key.Fingerprint()
	}
	return t
}

// inspectPath notes the reasons why a path can't be renamed.
func (t *Destination) inspectPath(path string) error {
	f, err := safepath.Open(path, unix.O_PATH, 0)
	if refused, is := errors.AsType[*safepath.LinkError](err); is {
		t.Link = fmt.Sprintf("%.500s", words.OneLine(refused.Cause())) // another user has chosen its text
	}
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	t.Device, t.Folder, t.File = info.Mode()&fs.ModeDevice != 0, info.IsDir(), info.Mode().IsRegular()
	t.MountPoint, t.User = safepath.IsMountPoint(f), info.Sys().(*syscall.Stat_t).Uid
	mounts, _ := safepath.Mounts() // nothing works without /proc
	inside, showing := safepath.Attached(mounts, safepath.RealPath(f))
	t.Mounts, t.Bound = someOf(inside), someOf(showing)
	return nil
}

func someOf(paths []string) string {
	return fmt.Sprintf("%.500s", words.OneLine(words.Some(words.Unique(paths))))
}

// MountObstacle returns the obstacle of Mounts.
func (t Destination) MountObstacle() words.Obstacle {
	cause := t.Inspected + " has volumes inside, which would move away with the former data (" + t.Mounts + ")"
	return words.NewObstacle(cause, "unmount them, or restore to a directory with --to").VitalIf(true)
}

// inspectFolder notes the rights and the space in a folder, or in the nearest folder above it that exists.
func (t *Destination) inspectFolder(folder string) {
	const zfs = 0x2FC12FC1
	var disk unix.Statfs_t
	f, err := safepath.OpenFolder(folder)
	for errors.Is(err, fs.ErrNotExist) && folder != filepath.Dir(folder) {
		folder = filepath.Dir(folder)
		f, err = safepath.OpenFolder(folder)
	}
	if err == nil {
		defer f.Close()
		err = unix.Fstatfs(int(f.Fd()), &disk)
	}
	if err == nil {
		kind := uint32(disk.Type)
		t.Free, t.Compresses = disk.Bavail*uint64(disk.Bsize), kind == zfs || kind == unix.BTRFS_SUPER_MAGIC || disk.Blocks == 0
		err = unix.Faccessat(unix.AT_FDCWD, safepath.Name(f), unix.W_OK|unix.X_OK, unix.AT_EACCESS)
	}
	if number, is := errors.AsType[unix.Errno](err); is { // inspectPath notes a refused link
		t.Unwritable = folder + ": " + number.Error()
	}
}

func hasCapability(capability int) bool {
	var sets [2]unix.CapUserData
	err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0])
	return err == nil && sets[0].Effective&(1<<capability) != 0
}

// Obstacles returns the reasons why a state can't be restored at the destination. They are vital if the restore would fail.
func (t Destination) Obstacles(c Choice) (all []words.Obstacle) {
	if t.Link != "" { // the other facts about the path are not known
		refused := words.NewObstacle(t.Link, new(safepath.LinkError).Remedy()).VitalIf(true)
		return append([]words.Obstacle{refused}, t.KeyObstacles(c)...)
	}
	add := func(found, vital bool, cause, next string) {
		if found {
			all = append(all, words.NewObstacle(cause, next).VitalIf(vital))
		}
	}
	add(t.MountPoint, true, t.Inspected+" is a mount point, which can't be renamed", "move the data into a folder below it, and name that folder as the path")
	add(t.Device, true, t.Inspected+" is a device, which can't be renamed", "restore it with 'pharos restore "+c.Dataset+"'")
	if t.Mounts != "" {
		all = append(all, t.MountObstacle())
	}
	add(t.Folder && c.Single, true, "the recovery point is a single file, but "+t.Inspected+" is a folder", "name the file as the path of its place")
	add(t.File && !c.Single, true, "the recovery point is a folder, but "+t.Inspected+" is a file", "name the folder as the path of its place")
	add(t.Unwritable != "", true, "the node can't write to "+t.Unwritable, "allow that for its user, and in ReadWritePaths of its service")
	all = append(all, t.KeyObstacles(c)...)
	add(t.Foreign, true, t.Inspected+" belongs to another user than the node", "run the node as the owner of the data directory")

	least, wanted := c.space(t.Server != nil)
	add(t.Unwritable == "" && int64(t.Free) < wanted, !t.Compresses && int64(t.Free) < least,
		fmt.Sprintf("found %s free beside %s, expected %s", words.Bytes(float64(t.Free)), t.Inspected, words.Bytes(float64(wanted))),
		"make room, or end a drill on that node: the present data stays beside the restored data")

	others := slices.DeleteFunc(strings.Fields(t.owners(c).To), func(owner string) bool { return t.Chown || slices.Contains(t.Owners, owner) })
	add(len(others) > 0, true, "the recovery point has files of "+words.Some(others)+" (user:group), but the node would restore them as its own",
		"run the node as their owner, or give it CAP_CHOWN, CAP_FOWNER and CAP_DAC_OVERRIDE")
	// Not vital: in an emergency, the files matter more.
	add(slices.Contains(strings.Fields(c.Privileged), backup.WindowsACL), false,
		"the node can't restore the Windows ACLs in "+backup.WindowsACL+", so Samba would allow some access that they deny",
		"let Samba keep them in user.NTACL, move the attribute of each file to that name, and make a new recovery point")
	add(c.ServerNeeds != "", true, "the dump needs a server with "+c.ServerNeeds, "restore it into such a server with --dsn-file, or back up with mariadb-backup")
	if t.Server != nil {
		// Not vital: the restore itself needs only the file, not the options.
		add(t.lacksTableKeys(c) && t.canCheckTableKeys(c), false,
			"the base backup needs the keys in "+c.TableKeys+", which were not found in the options and files of this host",
			"give the server there the same keys, at the same path, and the same options for encryption")
		all = append(all, t.Server.Obstacles(c.Version, c.Dump)...)
	}
	return all
}

// lacksTableKeys reports whether a copy of files needs keys for encryption at rest that were not found at the destination.
func (t Destination) lacksTableKeys(c Choice) bool {
	return c.TableKeys != "" && !c.Dump && t.Server.TableKeys != c.TableKeys
}

// canCheckTableKeys reports whether the node would find the keys once an operator has installed them. Only then may their
// lack be an obstacle, because each obstacle stops a planned run.
func (t Destination) canCheckTableKeys(c Choice) bool {
	return t.Server.UsualOptions && filepath.IsAbs(c.TableKeys) // otherwise it names a plugin, or a file in the data directory
}

// tableKeyWarnings returns the warnings about encryption at rest. The destination must have a Server.
func (t Destination) tableKeyWarnings(c Choice) []string {
	switch {
	case c.TableKeys != "" && c.Dump:
		return []string{"the dump is restored without the encryption at rest that its server may have used: " +
			"encrypt the tables again afterwards, or back up with mariadb-backup"}
	case t.lacksTableKeys(c) && !t.canCheckTableKeys(c):
		return []string{"the base backup needs the keys in " + c.TableKeys + ", which the node can't check: " +
			"make sure that the server there has the same keys, and the same options for encryption"}
	}
	return nil
}

// KeyObstacles returns those of Obstacles that are about the recovery key.
func (t Destination) KeyObstacles(c Choice) []words.Obstacle {
	cause := "the node can't read the recovery key (" + t.KeyError + ")"
	if t.Key != "" && c.Key != "" && t.Key != c.Key {
		cause = "found the recovery key " + t.Key + ", expected " + c.Key
	} else if t.KeyError == "" {
		return nil
	}
	return []words.Obstacle{words.NewObstacle(cause, "copy the key to encryption.key_file there").VitalIf(true)}
}

// Warnings returns the facts that an operator must know before a state is restored at the destination.
func (t Destination) Warnings(c Choice) (all []string) {
	owners := t.owners(c)
	if t.Chown { // otherwise the files are those of the node, or there is an obstacle
		all = append(all, owners.Warnings...)
	}
	user := fmt.Sprint(" ", t.User, ":")
	ownsNoFile := owners.To != "" && !strings.Contains(" "+owners.To, user)
	if t.Server == nil && t.User != 0 && ownsNoFile {
		cause := fmt.Sprintf("the restored files belong to %s (user:group), but %s to the user %d, who may not be able to use them", owners.To, t.Inspected, t.User)
		all = append(all, fmt.Sprintf("%s: if the application runs as that user, run chown -hR %d %s afterwards", cause, t.User, t.Inspected))
	}
	if missing := t.missingAttributes(c); len(missing) > 0 {
		all = append(all, "the node can't restore the extended attributes "+words.OneLine(words.Some(missing))+": set them again after the run, or restore with --to as root")
	}
	if t.Bound != "" {
		all = append(all, "the mounts "+t.Bound+" go on showing the former data: mount them again after the run")
	}
	if t.Server == nil {
		return all
	}
	if len(t.Server.Linked) > 0 {
		all = append(all, "the links "+words.Some(t.Server.Linked)+" become folders, so their data moves to the volume of "+t.Inspected)
	}
	return append(all, t.tableKeyWarnings(c)...)
}

// missingAttributes returns extended attributes of a state that the node can't set. Windows ACLs are an obstacle instead.
func (t Destination) missingAttributes(c Choice) []string {
	return slices.DeleteFunc(strings.Fields(c.Privileged), func(name string) bool {
		return name == backup.WindowsACL || name == backup.FileCapabilities && t.SetsCapabilities
	})
}

// space returns the bytes without which a restore fails, and those that it probably needs.
func (c Choice) space(database bool) (least, wanted int64) {
	switch {
	case c.Dump: // the SQL, and the tables with their indexes
		return c.Size, 3*c.Size + c.Log
	case database:
		return c.Size, c.Size + max(c.Log, c.Size/10)
	}
	return c.Size - c.Holes, c.Size - c.Holes + c.Size/100
}
