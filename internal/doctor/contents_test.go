package doctor

import (
	"os"
	"syscall"
	"testing"

	"github.com/scloudstack/pharos/integration/tier"
)

func TestLinksThatLeaveADataset(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	for _, name := range []string{"east/own/a", "west/.keep", "disk/videos/a", "disk/mail/a"} {
		f.write(name, "text")
	}
	for link, target := range map[string]string{
		"videos": f.path("disk/videos"), "own/relative": "../../disk/videos",
		"inside": "own", "package": "/usr/share", "file": f.path("disk/videos/a"), "dangling": "/missing",
		"excluded": f.path("disk/videos"), "other-dataset": f.path("disk/mail"),
	} {
		must(t, os.Symlink(target, f.path("east/"+link)))
	}
	in := f.load(f.pair("probe, replicate") + `
stores: {east: {node: a, dir: $DIR/east}, disk: {node: a, dir: $DIR/disk}, west: {node: a, dir: $DIR/west}}
datasets: {files: {from: east, to: west/files/, exclude: [excluded]}, mail: {from: disk/mail/, to: west/mail/}}`)
	expect(t, in, "stores",
		row{"source of files", OK, "east can be listed", ""},
		row{"source of mail", OK, "disk can be listed", ""},
		row{"west", OK, "can be written: ...", ""},
		row{"contents of files", Warning, "it has 2 links to folders outside of all datasets, such as own/relative and videos: ...", linkRemedy})
}

func TestEmbeddedDatabaseInADataset(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	for _, name := range []string{"east/app.db", "east/app.db-wal", "east/kahadb/db.redo", "east/Thumbs.db", "east/cache/index.sqlite", "west/.keep"} {
		f.write(name, "text")
	}
	in := f.load(f.pair("probe, replicate") + `
stores: {east: {node: a, dir: $DIR/east}, west: {node: a, dir: $DIR/west}}
datasets: {files: {from: east, to: west, exclude: [cache/]}}`)
	expect(t, in, "stores",
		row{"source of files", OK, "east can be listed", ""},
		row{"west", OK, "can be written: ...", ""},
		row{"contents of files", Warning, "it seems to have an embedded database, in app.db-wal and kahadb/db.redo: ...", databaseRemedy})
}

func TestMailboxOfDovecotInADataset(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	for _, name := range []string{"east/ann/dovecot-uidlist", "east/bob/dovecot.index.log", "west/.keep"} {
		f.write(name, "text")
	}
	in := f.load(f.pair("probe, replicate") + `
stores: {east: {node: a, dir: $DIR/east}, west: {node: a, dir: $DIR/west}}
datasets: {files: {from: east, to: west}}`)
	expect(t, in, "stores",
		row{"source of files", OK, "east can be listed", ""},
		row{"west", OK, "can be written: ...", ""},
		row{"contents of files", Warning, "it has mailboxes of Dovecot, in ann/dovecot-uidlist and bob/dovecot.index.log: ...", mailboxRemedy})
}

func TestVolumeInsideOfADataset(t *testing.T) {
	tier.System(t)
	f := newFolder(t)
	for _, point := range []string{"east/archive", "west/files/archive", "west/files/cache", "west/other"} {
		must(t, os.MkdirAll(f.path(point), 0o755))
		must(t, syscall.Mount("tmpfs", f.path(point), "tmpfs", 0, ""))
		t.Cleanup(func() { must(t, syscall.Unmount(f.path(point), 0)) })
	}
	in := f.load(f.pair("probe, replicate") + `
stores: {east: {node: a, dir: $DIR/east}, west: {node: a, dir: $DIR/west}}
datasets: {files: {from: east, to: west/files/, exclude: [cache/]}}`)
	expect(t, in, "stores",
		row{"source of files", OK, "east can be listed", ""},
		row{"west", OK, "can be written: ...", ""},
		row{"volumes of files", Warning, "east has a volume at archive, whose files can count as deleted ...", volumeRemedy},
		row{"volumes of files", Warning, "west has a volume at files/archive, to which no copy ...", volumeRemedy})

	in = f.load(single("replicate") + "stores: {vault: {node: a, dir: $DIR/west/other}}\nencryption: {key_file: recovery.key}\n" +
		"datasets: {files: {from: {node: a, path: $DIR/east}, to: vault}}")
	expect(t, in, "stores",
		row{"source of files", OK, "...", ""},
		row{"vault", OK, "...", ""},
		row{"volumes of files", Warning, "... has a volume at archive, whose files can count as deleted ...", volumeRemedy})
}
