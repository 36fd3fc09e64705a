package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

func (a *app) backupLsCmd() *cobra.Command {
	var path, at string
	var depth uint16
	var asOf asOfFlag
	r := replication.RestoreRequest{SkipDamaged: a.warnOfDamage}
	cmd := &cobra.Command{
		Use:   "ls DATASET [PATH]",
		Short: "List the files in a backup, or the objects of a copy",
		Long: `List the entries that 'restore --prefix PATH' would restore: a file, or a folder
with everything in it. PATH is relative to the source. Times are in UTC. Like a
restore, the command reads the copy directly.`,
		Example: `  pharos backup ls vms --depth 1
  pharos backup ls vms web/disks --at "2026-12-17 16:00:00"
  pharos backup ls photos 2026/12 --config /etc/pharos/pharos.yaml`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 2 {
				return nil
			}
			return requireArgs("DATASET")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			r.At, err = parseState(cmd, at)
			if err != nil {
				return err
			}
			versions, err := asOf.time()
			if err != nil {
				return err
			}
			d, err := a.findDataset(cmd.Context(), path, args[0])
			if err != nil {
				return err
			}
			if len(args) == 2 {
				r.Prefix = args[1]
			}
			return restoreError(a.list(cmd.Context(), d.AsOf(versions), r, int(depth)), d, r)
		},
	}
	configFlag(cmd, &path)
	asOf.add(cmd, asOfUsage)
	cmd.Flags().StringVar(&r.From, "from", "", "the `store` to read (default: the first target)")
	cmd.Flags().StringVar(&at, "at", "", atUsage)
	cmd.Flags().Uint16Var(&depth, "depth", 0, "only this `number` of levels below PATH (default: all)")
	return cmd
}

// listedEntry is an entry in JSON. Objects have no mode and no owner.
type listedEntry struct {
	Path     string    `json:"path"`
	Bytes    []byte    `json:"path_base64,omitempty"` // if the path is not UTF-8, which JSON can't hold
	Type     string    `json:"type"`
	Size     int64     `json:"size_bytes"`
	Modified time.Time `json:"modified,omitzero"`
	Target   string    `json:"target,omitempty"` // of a symbolic link
	Mode     string    `json:"mode,omitempty"`
	User     *int      `json:"uid,omitempty"`
	Group    *int      `json:"gid,omitempty"`
}

// entryTypes has the name of each type in JSON, and its letter in the output of ls(1).
var entryTypes = map[fs.FileMode]struct{ name, letter string }{
	0: {"file", "-"}, fs.ModeDir: {"folder", "d"}, fs.ModeSymlink: {"symlink", "l"}, fs.ModeNamedPipe: {"pipe", "p"},
	fs.ModeDevice: {"block_device", "b"}, fs.ModeDevice | fs.ModeCharDevice: {"character_device", "c"},
}

// list prints the entries as they are found, because a recovery point can have millions.
func (a *app) list(ctx context.Context, d replication.Dataset, r replication.RestoreRequest, depth int) error {
	result := struct {
		Point   time.Time     `json:"point,omitzero"`
		Entries []listedEntry `json:"entries"`
	}{Entries: []listedEntry{}}
	p := a.page()
	r.Selected = func(point backup.Point, earlier []backup.Point) {
		result.Point = point.ShownTime()
		if a.output != "json" {
			a.errPage().linef("Recovery point %s of %s:", backup.FormatTime(result.Point), d.Name)
		}
		a.warnOfPoint(point, earlier)
	}
	err := d.List(ctx, r, depth, func(e backup.Entry) {
		if listed := newListedEntry(e, d.Points != nil); a.output == "json" {
			result.Entries = append(result.Entries, listed)
		} else {
			p.entry(listed)
		}
	})
	if a.output == "json" && (err == nil || len(result.Entries) > 0) {
		return errors.Join(err, a.printJSON(result))
	}
	return err
}

func newListedEntry(e backup.Entry, hasOwner bool) listedEntry {
	listed := listedEntry{Path: e.Path, Type: entryTypes[e.Mode.Type()].name, Size: e.Size, Target: e.Target, Modified: e.Modified.UTC()}
	if !utf8.ValidString(e.Path) {
		listed.Bytes = []byte(e.Path)
	}
	if hasOwner {
		listed.Mode, listed.User, listed.Group = modeText(e.Mode), &e.User, &e.Group
	}
	return listed
}

// modeText returns a mode as ls(1) prints it.
func modeText(mode fs.FileMode) string {
	text := []byte(cmp.Or(entryTypes[mode.Type()].letter, "?") + mode.Perm().String()[1:])
	for i, bit := range []fs.FileMode{fs.ModeSetuid, fs.ModeSetgid, fs.ModeSticky} {
		switch x := &text[3*i+3]; {
		case mode&bit == 0:
		case *x == 'x':
			*x = "sst"[i]
		default:
			*x = "SST"[i]
		}
	}
	return string(text)
}

func (p *page) entry(e listedEntry) {
	owner, size, modified := "", "-", "-"
	if e.User != nil {
		owner = fmt.Sprintf("%s  %-11s", e.Mode, fmt.Sprintf("%d:%d", *e.User, *e.Group))
	}
	if e.Type == "file" {
		size = words.Bytes(float64(e.Size))
	}
	if !e.Modified.IsZero() {
		modified = e.Modified.Format(time.DateTime)
	}
	if e.Type == "folder" {
		e.Path += "/"
	}
	p.verbatimf("%s%8s  %-19s  %s%s", owner, size, modified, e.Path, words.Prefix(" -> ", e.Target))
}
