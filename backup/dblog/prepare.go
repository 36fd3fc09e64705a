package dblog

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

// preparer makes data directories for the service of a host, and for drills. The exported functions explain its methods.
type preparer interface {
	serverUser() string // on Debian
	inspect(dir string) Installation
	stage(ctx context.Context, r Restore, owner *syscall.Credential) (Replayed, error)
	apply(ctx context.Context, d *staged, o ReplayOptions) (warnings []string, err error)
	listen(ctx context.Context, d *staged, host, port string) (*process, error)
	// ask runs a query in a database of a server that listens.
	ask(ctx context.Context, d *staged, name, text string) ([]string, error)
	// applications returns the query that lists the databases of applications, and the database for it.
	applications() (name, text string)
}

// noteFile has a stageNote. It stays, so that a repeated Fetch can tell its own directory from that of a live server.
const noteFile = "pharos-restore.json"

// stageNote passes facts from Fetch to Replay, Serve and Query, which can run in other processes.
type stageNote struct {
	Dir     string `json:"dir"` // at the time of Fetch
	Started bool   `json:"started,omitempty"`
	Applied bool   `json:"applied,omitempty"`

	Settings string `json:"settings,omitempty"` // with which a server can run the data

	// PostgreSQL
	Timeline  int32  `json:"timeline,omitempty"`   // of the base backup
	CommitEnd uint64 `json:"commit_end,omitempty"` // the position behind the last commit
	// MariaDB
	Dump    bool      `json:"dump,omitempty"`
	Offsets []uint64  `json:"offsets,omitempty"` // at which each file of the log begins to count
	Host    mariaHost `json:"host,omitzero"`     // of the source
	// Serve
	Port     string `json:"port,omitempty"`
	Password string `json:"password,omitempty"`
}

// staged is a directory that Fetch has written. Its server can plant links, so all files are used through Root.
type staged struct {
	dataDirectory
	stageNote
	path  string
	owner *syscall.Credential // nil unless this process is root
}

// openStaged opens a directory without locking it.
func openStaged(path string) (d *staged, err error) {
	d = &staged{}
	d.path, err = filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	d.Root, err = safepath.OpenRoot(path)
	if err != nil {
		return nil, err
	}
	d.lock, err = d.Open(".")
	if err == nil {
		err = d.readNote()
	}
	if err != nil {
		d.close()
		return nil, fmt.Errorf("%s has no restored database: %w", path, err)
	}
	return d, nil
}

// acquire locks the directory, and finds the user of its server. Programs inherit the lock.
func (d *staged) acquire(engine preparer) (err error) {
	if err := d.takeLock(); err != nil {
		return err
	}
	dir, err := d.lock.Stat()
	if err != nil {
		return err
	}
	// The former holder of the lock may have installed the directory, or changed its note.
	if atPath, err := os.Stat(d.path); err != nil || !os.SameFile(dir, atPath) {
		return fmt.Errorf("another restore has moved %s", d.path)
	}
	if err := d.readNote(); err != nil {
		return err
	}
	d.owner, err = serverOwner(dir, engine)
	return err
}

func (d *staged) readNote() error {
	text, err := d.ReadFile(noteFile)
	d.stageNote = stageNote{}
	return cmp.Or(err, json.Unmarshal(text, &d.stageNote))
}

func (d *staged) saveNote() error {
	text, err := json.Marshal(d.stageNote)
	return cmp.Or(err, d.put(noteFile+".new", string(text)), d.Rename(noteFile+".new", noteFile))
}

// put replaces a file of the server.
func (d *staged) put(name, content string) error {
	if err := cmp.Or(d.RemoveAll(name), d.WriteFile(name, []byte(content), 0o600)); err != nil {
		return err
	}
	return d.give(name)
}

// give makes the user of the server the owner of a file or a tree.
func (d *staged) give(name string) error {
	uid, gid := os.Geteuid(), -1 // with CAP_CHOWN, files may have the owner that the backup names
	if d.owner != nil {
		uid, gid = int(d.owner.Uid), int(d.owner.Gid)
	}
	return fs.WalkDir(d.FS(), name, func(name string, _ fs.DirEntry, err error) error { return cmp.Or(err, d.Lchown(name, uid, gid)) })
}

// removeMatches deletes the entries that match patterns.
func (d *staged) removeMatches(patterns ...string) (err error) {
	for _, pattern := range patterns {
		names, _ := fs.Glob(d.FS(), pattern) // the patterns are valid
		for _, name := range names {
			err = errors.Join(err, d.RemoveAll(name))
		}
	}
	return err
}

// serverOwner returns the user as whom root runs a server: the owner of a directory, or else the usual user of the engine.
// The names in a backup don't count, because they could select any user of this host. dir is nil if there is none.
func serverOwner(dir fs.FileInfo, engine preparer) (*syscall.Credential, error) {
	if os.Geteuid() != 0 {
		return nil, nil
	}
	if dir != nil {
		if s := dir.Sys().(*syscall.Stat_t); s.Uid != 0 {
			return &syscall.Credential{Uid: s.Uid, Gid: s.Gid}, nil
		}
	}
	u, err := user.Lookup(engine.serverUser())
	if err != nil {
		return nil, fmt.Errorf("a server must not run as root: %w", err)
	}
	uid, _ := strconv.Atoi(u.Uid) // always numbers on Linux
	gid, _ := strconv.Atoi(u.Gid)
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, nil
}

// Fetch writes a base backup and the log after it to r.To, for Replay. It starts no server. It replaces the result of an
// earlier call for the same path, and nothing else. present is the data directory that the result will replace, or "".
func Fetch(ctx context.Context, engine database.Engine, log Log, r Restore, present string) (done Replayed, err error) {
	server, err := New(engine, Options{Log: log})
	if err != nil {
		return done, err
	}
	r.To, err = filepath.Abs(r.To)
	if err != nil {
		return done, err
	}
	replaced, err := safepath.Stat(present) // it may be missing
	if refused := safepath.Refusal(err); refused != nil {
		return done, refused
	}
	owner, err := serverOwner(replaced, server)
	if err != nil {
		return done, err
	}
	if err := discard(r.To, server); err != nil {
		return done, err
	}
	return server.stage(ctx, r, owner)
}

// discard marks the result of an earlier Fetch as unfinished, so that newDataDirectory deletes it.
func discard(path string, engine preparer) error {
	d, err := openStaged(path)
	if err != nil {
		return nil // newDataDirectory rejects other content
	}
	defer d.close()
	if d.Dir != path { // it was renamed, so a service may use it
		return nil
	}
	if err := d.acquire(engine); err != nil {
		return err
	}
	if err := d.put(unfinished, ""); err != nil {
		return err
	}
	return d.RemoveAll(controlFile)
}

// ReplayOptions are optional.
type ReplayOptions struct {
	// Present is the data directory that the result will replace. Its configuration belongs to this host.
	Present  string
	Progress func(bytes int) // called while the log is applied
}

// Replay applies the log that Fetch has written, with a private server. The result is the data directory of a fenced primary.
// It needs neither the store nor the key. After an error or a kill, repeat Fetch.
func Replay(ctx context.Context, engine database.Engine, dir string, o ReplayOptions) (warnings []string, err error) {
	if o.Progress == nil {
		o.Progress = func(int) {}
	}
	err = withStaged(engine, dir, func(server preparer, d *staged) error {
		if err := d.acquire(server); err != nil {
			return err
		}
		if d.Started {
			return fmt.Errorf("a server has run in %s already: restore it again", dir)
		}
		d.Started = true
		if err := cmp.Or(d.saveNote(), d.give(".")); err != nil {
			return err
		}
		if warnings, err = server.apply(ctx, d, o); err != nil {
			return err
		}
		d.Applied = true
		return cmp.Or(d.saveNote(), d.RemoveAll(unfinished), unix.Syncfs(int(d.lock.Fd())))
	})
	return warnings, err
}

func withStaged(engine database.Engine, dir string, use func(preparer, *staged) error) error {
	server, err := New(engine, Options{})
	if err != nil {
		return err
	}
	d, err := openStaged(dir)
	if err != nil {
		return err
	}
	defer d.close()
	return use(server, d)
}

// Installation describes the programs of an engine on a host.
type Installation struct {
	Title    string   `json:"title"`              // of the engine
	Versions []string `json:"versions,omitempty"` // the major versions of the installed servers
	Present  string   `json:"present,omitempty"`  // the version that the present data directory requires; empty if any
	Missing  []string `json:"missing,omitempty"`  // programs that each restore needs
	// MissingForFiles are the missing programs that only a dump does not need.
	MissingForFiles []string `json:"missing_for_files,omitempty"`
	// Linked are some links in the data directory. The restored data has folders there.
	Linked []string `json:"linked,omitempty"`
	// Elsewhere are the options with which the server would open former files, and LogElsewhere would make it delete them.
	Elsewhere    []string `json:"elsewhere,omitempty"`
	LogElsewhere bool     `json:"log_elsewhere,omitempty"`
	// TableKeys is the file with the keys for encryption at rest; empty if the options name none, or it is missing.
	TableKeys string `json:"table_keys,omitzero"`
	// UsualOptions reports that the usual option files of MariaDB name the data directory. Otherwise, its options are unknown.
	UsualOptions bool `json:"usual_options,omitzero"`
}

// Inspect returns the installation of an engine on this host. dir is its data directory, which may be missing.
func Inspect(engine database.Engine, dir string) (found Installation) {
	if server, err := New(engine, Options{}); err == nil {
		found = server.inspect(dir)
	}
	found.Title = engine.Title
	return found
}

// Obstacles returns the reasons why the host can't run a base backup. version is "" if it is not known.
func (i Installation) Obstacles(version string, dump bool) (all []words.Obstacle) {
	wanted, missing := strings.TrimSpace(i.Title+" "+version), i.Missing
	if !dump {
		missing = slices.Concat(missing, i.MissingForFiles)
	}
	other := func(found string) words.Obstacle { // other versions can usually load a dump
		return words.NewObstacle(fmt.Sprintf("found a server of %s %s, expected %s", i.Title, found, version), "set up "+wanted+" there").VitalIf(!dump)
	}
	switch {
	case len(i.Versions) == 0:
		return []words.Obstacle{words.NewObstacle("found no server of "+i.Title, "install "+wanted+" there").VitalIf(true)}
	case version == "":
	case !slices.Contains(i.Versions, version):
		all = append(all, other(words.And(i.Versions)))
	case i.Present != "" && i.Present != version:
		all = append(all, other(i.Present))
	}
	if len(missing) > 0 {
		all = append(all, words.NewObstacle("can't find "+words.And(missing), "install the programs of "+wanted+" there").VitalIf(true))
	}
	if len(i.Elsewhere) > 0 {
		all = append(all, words.NewObstacle(words.And(i.Elsewhere)+" would make the restored server use files of the former server",
			"move these files into the data directory, and remove that from the server's options").VitalIf(true))
	}
	if i.LogElsewhere {
		all = append(all, words.NewObstacle("log_bin is outside of the data directory, so the restore deletes the binary log of the former server",
			"copy that log first, and set log_bin to a name without a folder"))
	}
	return all
}
