package doctor

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/safepath"
	"github.com/scloudstack/pharos/store"
)

const (
	linkRemedy     = "make each of those folders a dataset of its own, unless its files do not matter"
	volumeRemedy   = "make each volume a store with a dataset of its own, and exclude it from this one"
	databaseRemedy = "keep that data in PostgreSQL or MariaDB, or exclude it, and back up a snapshot or a dump"
	mailboxRemedy  = "after each move or restore, change the UIDVALIDITY of each mailbox with doveadm mailbox update"
)

// systemFolders have no data of applications. Each host has its own, and packages link to them.
var systemFolders = []string{"/usr", "/etc", "/lib", "/run", "/dev", "/proc", "/sys"}

// contents warns of the links, volumes and embedded databases in the folders of datasets that would not reach another site.
func (d *doctor) contents() {
	all := d.datasets()
	covered := sync.OnceValue(func() []string { // it runs within the time limit, because a file system can hang
		folders := slices.Clone(systemFolders)
		for _, ds := range all {
			folders = append(folders, d.sourceFolders(ds)...)
		}
		return folders
	})
	for _, ds := range all {
		d.startAll("contents of "+ds.Name, func(ctx context.Context) (findings []Finding) {
			for _, folder := range d.sourceFolders(ds) {
				findings = append(findings, unfitEntries(ctx, ds, folder, covered())...)
			}
			return findings
		})
		for _, l := range ds.Stores() {
			path := d.Settings.Replication.LocalDirectory(l)
			isSource := l.Name == ds.Source.Name
			effect := "whose files can count as deleted when it is missing"
			if ds.Points == nil && (!isSource || d.hasApplicationFolder(l)) {
				effect = "to which no copy can be written"
			}
			isOwnCopy := ds.Points == nil && path != ""
			isBackedUp := ds.Points != nil && isSource && d.copies(ds)
			if isOwnCopy || isBackedUp {
				d.startAll("volumes of "+ds.Name, func(context.Context) []Finding { return innerVolumes(ds, l, effect) })
			}
		}
	}
}

// sourceFolders returns the real paths on this host that are the source of a dataset, or become it with a move.
func (d *doctor) sourceFolders(ds replication.Dataset) (folders []string) {
	add := func(path string) {
		if real, found := realFolder(path); found {
			folders = append(folders, real)
		}
	}
	if ds.Points != nil {
		if d.copies(ds) {
			add(ds.Source.Dir)
		}
		return folders
	}
	for _, l := range ds.Stores() {
		if l.Name == ds.Source.Name || d.hasApplicationFolder(l) {
			add(d.Settings.Replication.LocalDirectory(l))
		}
	}
	return folders
}

// realFolder returns a configured path without links. Other tests report why it is no folder.
func realFolder(path string) (_ string, found bool) {
	f, err := safepath.OpenFolder(path)
	if err != nil {
		return "", false
	}
	defer f.Close()
	return safepath.RealPath(f), true
}

// unfitEntries warns of the entries of a source that its copies and backups can't carry.
func unfitEntries(ctx context.Context, ds replication.Dataset, folder string, covered []string) (findings []Finding) {
	top, err := safepath.OpenFolder(folder)
	if err != nil {
		return nil // the test of the source reports it
	}
	defer top.Close()
	excludes := func(path string) bool { return path == store.Folder || ds.Exclude.Match(path) }
	unfit := func(path string) bool { return isOfEmbeddedDatabase(path) || isOfDovecot(path) }
	links, files, _ := safepath.Find(ctx, top, excludes, unfit) // a run reports the folders that it can't read
	databases := slices.DeleteFunc(slices.Clone(files), isOfDovecot)
	mailboxes := slices.DeleteFunc(files, isOfEmbeddedDatabase)

	// Such a link is often left when a part of the data has moved to a larger disk.
	links = slices.DeleteFunc(links, func(link string) bool { return !leadsOutside(filepath.Join(folder, link), covered) })
	if len(links) > 0 {
		count := fmt.Sprint(len(links), " ", words.Plural(len(links), "link to a folder", "links to folders"))
		text := fmt.Sprintf("it has %s outside of all datasets, such as %s: copies and backups have only the link, and not the files", count, examples(links))
		findings = append(findings, Finding{Result: Warning, Text: text, Remedy: linkRemedy})
	}
	hasSnapshot := ds.Points != nil && len(ds.Points.Pre) > 0
	if len(databases) > 0 && !hasSnapshot {
		text := fmt.Sprintf("it seems to have an embedded database, in %s: while that runs, its copies and backups can be damaged unnoticed", examples(databases))
		findings = append(findings, Finding{Result: Warning, Text: text, Remedy: databaseRemedy})
	}
	if len(mailboxes) > 0 {
		text := fmt.Sprintf("it has mailboxes of Dovecot, in %s: an older copy gives out UIDs again, so clients can delete the wrong mail", examples(mailboxes))
		findings = append(findings, Finding{Result: Warning, Text: text, Remedy: mailboxRemedy})
	}
	if ctx.Err() != nil {
		findings = append(findings, notTested("not all of its folders were read in time", "raise --timeout"))
	}
	return findings
}

// examples names the first paths.
func examples(paths []string) string {
	const shown = 3
	slices.Sort(paths)
	return words.And(paths[:min(len(paths), shown)])
}

// databaseEndings are those of the files of SQLite, LMDB, H2 and KahaDB.
var databaseEndings = []string{".sqlite", ".sqlite3", "-wal", ".db-journal", "lock.mdb", ".mv.db", "db.redo"}

func isOfEmbeddedDatabase(path string) bool {
	return slices.ContainsFunc(databaseEndings, func(ending string) bool { return strings.HasSuffix(path, ending) })
}

// isOfDovecot reports whether a file has the next UID of a mailbox (RFC 9051, section 2.3.1.1).
func isOfDovecot(path string) bool {
	name := filepath.Base(path)
	return name == "dovecot-uidlist" || name == "dovecot.index.log"
}

// leadsOutside reports whether a link leads to a folder that is in none of the covered ones.
func leadsOutside(link string, covered []string) bool {
	target, err := filepath.EvalSymlinks(link)
	if err != nil {
		return false
	}
	info, err := os.Stat(target)
	isFolder := err == nil && info.IsDir()
	return isFolder && !slices.ContainsFunc(covered, func(folder string) bool { return safepath.Within(target, folder) })
}

// innerVolumes returns a warning with an effect if volumes are mounted inside of a dataset. Copies are written in
// store.Folder and then renamed, which works only within one mount.
func innerVolumes(ds replication.Dataset, l replication.Location, effect string) []Finding {
	root, found := realFolder(l.Dir)
	if !found {
		return nil
	}
	mounts, _ := safepath.Mounts() // nothing works without /proc
	inside, _ := safepath.Attached(mounts, root)
	var volumes []string
	for _, point := range inside {
		path := strings.TrimPrefix(point[len(root):], "/")
		key, inDataset := strings.CutPrefix(path+"/", l.Prefix)
		holdsDataset := strings.HasPrefix(l.Prefix, path+"/")
		if holdsDataset || inDataset && !ds.Exclude.Covers(key) {
			volumes = append(volumes, path)
		}
	}
	if len(volumes) == 0 {
		return nil
	}
	text := fmt.Sprintf("%s has a volume at %s, %s", cmp.Or(l.Name, l.Dir), words.And(volumes), effect)
	return []Finding{{Result: Warning, Text: text, Remedy: volumeRemedy}}
}
