package doctor

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"slices"
	"syscall"

	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/scloudstack/pharos/internal/node"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/safepath"
	"github.com/scloudstack/pharos/store"
)

// datasets returns the datasets of a node with the role replicate, and nil on other nodes.
func (d *doctor) datasets() []replication.Dataset {
	s := d.Settings
	if !s.Node.Roles.Replicate {
		return nil
	}
	config := s.Replication.WithKey(func() (ed25519.PrivateKey, error) { return node.LoadIdentity(s.KeyFile) })
	return words.Each(config.Datasets, func(ds replication.Dataset) replication.Dataset {
		ds, _ = config.Find(ds.Name) // with the keys that verify its records
		return ds
	})
}

func (d *doctor) usable(l replication.Location) bool {
	return l.Usable(string(d.Settings.Node.Name), string(d.Settings.Node.Site))
}

// copies reports whether this node may copy a dataset to any of its targets.
func (d *doctor) copies(ds replication.Dataset) bool {
	return slices.Contains(d.Settings.Replication.Eligible(ds, ds.Targets...), string(d.Settings.Node.Name))
}

func (d *doctor) stores() {
	var written []replication.Location
	unpinned := map[string][]string{} // datasets without run_on, by the store
	for _, ds := range d.datasets() {
		if !d.copies(ds) {
			continue
		}
		d.source(ds)
		if ds.Points != nil {
			d.startAll("backups of "+ds.Name, func(ctx context.Context) []Finding { return d.expiringBackups(ctx, ds) })
		} else {
			d.startAll("copies of "+ds.Name, func(ctx context.Context) []Finding { return d.expiringCopies(ctx, ds) })
		}
		targets := ds.Targets
		if ds.Service != "" { // the direction follows the service
			targets = ds.Stores()
		}
		for _, l := range targets {
			hasPlainTrash := ds.Points == nil && l.Dir == "" // recovery points are encrypted
			if hasPlainTrash && d.usable(l) {
				d.startAll("trash of "+ds.Name, func(ctx context.Context) []Finding { return d.publicTrash(ctx, l) })
			}
			if ds.RunOn == "" {
				unpinned[l.Name] = append(unpinned[l.Name], ds.Name)
			}
			if i := slices.IndexFunc(written, func(o replication.Location) bool { return o.Name == l.Name }); i < 0 && d.usable(l) {
				written = append(written, l)
			} else if i >= 0 && l.S3.Lock.Period > 0 { // only targets of recovery points have the lock
				written[i] = l
			}
		}
	}
	for _, l := range written {
		d.start(l.Name, func(ctx context.Context) Finding { return d.write(ctx, l, unpinned[l.Name]) })
	}
	d.sameStores()
	d.folders()
	d.sourceACLs()
	d.contents()
}

func (d *doctor) source(ds replication.Dataset) {
	object := "source of " + ds.Name
	switch points := ds.Points; {
	case points == nil:
		d.start(object, func(ctx context.Context) Finding { return d.list(ctx, ds.Source) })
		d.startAll(object, func(ctx context.Context) []Finding { return d.unlistedFolders(ctx, ds) })
		d.startAll(object, func(ctx context.Context) []Finding { return d.droppedRedirects(ctx, ds) })
		d.startAll(object, func(ctx context.Context) []Finding { return d.unnoticedRevert(ctx, ds) })
	case points.Database != nil, points.Machine != nil: // the subjects databases and machines
	case len(points.Pre) > 0: // the path exists only during a snapshot
		d.add(object, installed(points.Pre[0]))
		d.add(object, notTested("its snapshot is not made", "run pharos replication run "+ds.Name))
	default:
		d.start(object, func(context.Context) Finding { return d.readPath(ds.Source.Dir) })
	}
}

// buckets returns the buckets among some stores that this node can open.
func (d *doctor) buckets(stores []replication.Location) iter.Seq2[replication.Location, store.Store] {
	return func(yield func(replication.Location, store.Store) bool) {
		for _, l := range stores {
			if l.Dir != "" || !d.usable(l) {
				continue
			}
			if at, err := l.Open(); err == nil && !yield(l, at.Store) {
				return
			}
		}
	}
}

// unlistedFolders warns of the buckets that can have objects which no run would find. Other tests report a store that fails.
func (d *doctor) unlistedFolders(ctx context.Context, ds replication.Dataset) (findings []Finding) {
	ctx, cancel := d.request(ctx)
	defer cancel()
	sources := []replication.Location{ds.Source}
	if ds.Service != "" { // the direction follows the service
		sources = ds.Stores()
	}
	for l, bucket := range d.buckets(sources) {
		_, _ = store.First(ctx, bucket, l.Prefix) // the answer names the server
		if folders := store.UnlistedFolders(bucket); len(folders) > 0 {
			findings = append(findings, Finding{
				Result: Warning,
				Text:   fmt.Sprintf("%s does not list the objects in folders named %s, so they get no copy", l.Name, words.Or(folders)),
				Remedy: "make sure that the application has no such folders, or use another server",
			})
		}
	}
	return findings
}

// droppedRedirects warns of the buckets in which the copy of a bucket would lack the redirects of a website.
// Other tests report a store that fails.
func (d *doctor) droppedRedirects(ctx context.Context, ds replication.Dataset) (findings []Finding) {
	if ds.Source.Dir != "" {
		return nil
	}
	ctx, cancel := d.request(ctx)
	defer cancel()
	for l, bucket := range d.buckets(ds.Targets) {
		if keeps, err := store.KeepsRedirects(ctx, bucket); err == nil && !keeps {
			findings = append(findings, Finding{
				Result: Warning, Text: l.Name + " drops the header x-amz-website-redirect-location, so its copy lacks the redirects of a website",
				Remedy: "use another server as the target, if the bucket has redirects",
			})
		}
	}
	return findings
}

// expiringBackups warns of the buckets whose lifecycle rules would destroy the recovery points of a dataset.
// Other tests report a store that fails.
func (d *doctor) expiringBackups(ctx context.Context, ds replication.Dataset) (findings []Finding) {
	ctx, cancel := d.request(ctx)
	defer cancel()
	for l, bucket := range d.buckets(ds.Targets) {
		if expires, err := store.ExpiresObjects(ctx, bucket, l.Prefix); err == nil && expires {
			findings = append(findings, Finding{
				Result: Warning,
				Text:   "a lifecycle rule of " + l.Name + " deletes objects by their age. That destroys the newest recovery points too, because they need old objects",
				Remedy: fmt.Sprintf("let the rules of the bucket %s expire only noncurrent versions there, and use datasets.%s.retention", l.S3.Bucket, ds.Name),
			})
		}
	}
	return findings
}

// expiringCopies warns of the buckets whose lifecycle rules would delete the copies of objects that the source keeps.
// Other tests report a store that fails.
func (d *doctor) expiringCopies(ctx context.Context, ds replication.Dataset) (findings []Finding) {
	ctx, cancel := d.request(ctx)
	defer cancel()
	for l, bucket := range d.buckets(ds.Targets) {
		if expires, err := store.ExpiresObjects(ctx, bucket, l.Prefix); err == nil && expires && keepsObjects(ctx, ds.Source) {
			findings = append(findings, Finding{
				Result: Warning,
				Text:   "a lifecycle rule of " + l.Name + " deletes objects by their age, so its copy loses objects that " + ds.Source.Name + " keeps",
				Remedy: fmt.Sprintf("let the rules of the bucket %s expire only noncurrent versions there", l.S3.Bucket),
			})
		}
	}
	return findings
}

// keepsObjects reports whether it is known that no lifecycle rule deletes the objects of a source. It writes nothing.
func keepsObjects(ctx context.Context, source replication.Location) bool {
	if source.Dir != "" {
		return true
	}
	at, err := source.Open()
	if err != nil {
		return false
	}
	o, err := store.First(ctx, at.Store, at.Prefix)
	return err == nil && !o.Expires
}

// publicTrash warns of a bucket that publishes the deleted objects of a copy. Other tests report a store that fails.
func (d *doctor) publicTrash(ctx context.Context, l replication.Location) []Finding {
	ctx, cancel := d.request(ctx)
	defer cancel()
	at, err := l.Open()
	if err != nil {
		return nil
	}
	if public, _ := store.PublishesFolder(ctx, at.Store); !public {
		return nil
	}
	return []Finding{{
		Result: Warning,
		Text:   fmt.Sprintf("anybody who reaches %s can read %s, which has deleted objects and the names of others", l.Name, store.Folder),
		Remedy: fmt.Sprintf("leave %s* out of the public keys in the policy of the bucket %s", store.Folder, l.S3.Bucket),
	}}
}

// unnoticedRevert warns of a source in which the copies could not store their generation.
// Other tests report a node or a store that fails.
func (d *doctor) unnoticedRevert(ctx context.Context, ds replication.Dataset) []Finding {
	if !d.running() {
		return nil
	}
	ctx, cancel := d.request(ctx)
	defer cancel()
	copies, _ := d.Node.Replication(ctx)
	for _, s := range copies {
		if s.Dataset != ds.Name || s.CompleteTo.IsZero() { // only a complete run has surely tried to store it
			continue
		}
		if lacks, err := ds.LacksGeneration(ctx, s.Source, s.Target); err == nil && lacks {
			return []Finding{{
				Result: Warning,
				Text:   fmt.Sprintf("the node has not written to %s in %s: if that store returns to a snapshot, its older files replace newer copies", store.Folder, s.Source),
				Remedy: "let the node write there (see docs/reference/replication.md#an-older-source), or pause the dataset before a revert",
			}}
		}
	}
	return nil
}

func (d *doctor) readPath(path string) Finding {
	f, err := safepath.Open(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a pipe would block
	if err != nil {
		return d.unreadable(err)
	}
	f.Close()
	return passed("%s is readable", path)
}

// unreadable returns the finding for a source on this host.
func (d *doctor) unreadable(err error) Finding {
	const remedy = "let the user of the node read it, or install a drop-in that gives the node CAP_DAC_READ_SEARCH"
	switch refused, isLink := errors.AsType[*safepath.LinkError](err); {
	case isLink: // no permission would help
		return failed(refused.Cause(), refused.Remedy())
	case !errors.Is(err, fs.ErrPermission):
		return failed(err, "create or mount it, or correct its path")
	case !d.running():
		return notTested(fmt.Sprintf("%v, but the service may get the right to read all files", err), remedy)
	case hasCapability(d.Status.Node.PID, cap.DAC_READ_SEARCH):
		return notTested(fmt.Sprintf("%v, but the node may read all files", err), "repeat the command with sudo")
	}
	return failed(err, remedy)
}

func (d *doctor) list(ctx context.Context, l replication.Location) Finding {
	ctx, cancel := d.request(ctx)
	defer cancel()
	at, err := l.Open()
	if err == nil {
		for _, err = range at.Store.List(ctx, at.Prefix, "") {
			break
		}
	}
	switch {
	case err == nil:
		return completeListings(ctx, l, at.Store)
	case l.Dir != "" && !store.Remote(at.Store) && errors.Is(err, fs.ErrPermission):
		return d.unreadable(err)
	}
	return d.storeFailure(l, err)
}

// completeListings returns the finding for a store that was listed.
func completeListings(ctx context.Context, l replication.Location, s store.Store) Finding {
	const fault = "with versioning, SeaweedFS 4.18 omits objects from listings after many deletes, so copies and restores can lack them"
	switch omits, err := store.MayOmitObjects(ctx, s); {
	case err != nil:
		return notTested(fmt.Sprintf("%s (%v)", fault, err), "allow s3:GetBucketVersioning, or make sure that the bucket never had versioning")
	case omits:
		return Finding{Result: Warning, Text: fault, Remedy: "use a bucket that never had versioning, or another server"}
	}
	return passed("%s can be listed", l.Name)
}

// write runs the test with which each job starts.
func (d *doctor) write(ctx context.Context, l replication.Location, unpinned []string) Finding {
	at, err := l.Open()
	if err != nil {
		return d.storeFailure(l, err)
	}
	listed := d.list(ctx, l)
	if listed.Result != OK && listed.Result != Warning { // a server that does not answer costs only one request
		return listed
	}
	features, err := store.Check(ctx, at.Store)
	switch {
	case err != nil:
		return d.storeFailure(l, err)
	case !features.ConditionalWrites && len(unpinned) > 0:
		return failed("it ignores or refuses conditions on writes, so two nodes could overwrite each other's changes",
			fmt.Sprintf("set run_on of %s to one node, or use a server that supports If-Match", words.And(unpinned)))
	case features.DefaultRetention:
		return Finding{
			Result: Warning, Remedy: fmt.Sprintf("remove it from the bucket %s, and use stores.%s.lock", l.S3.Bucket, l.Name),
			Text: "it has a default retention, which ends for old blocks that are still needed, and keeps every version of a lease",
		}
	case listed.Result == Warning:
		return listed
	}
	return passed("can be written: %s", features)
}

func (d *doctor) storeFailure(l replication.Location, err error) Finding {
	if refused, is := errors.AsType[*safepath.LinkError](err); is {
		return failed(refused.Cause(), refused.Remedy())
	}
	switch {
	case l.Dir != "" && errors.Is(err, store.ErrUnavailable) && !d.running():
		return notTested("another node serves it, and does not answer", afterStart)
	case l.Dir != "" && errors.Is(err, store.ErrUnavailable):
		return failed(err, "run pharos doctor ports, and pharos doctor on the node that serves it")
	case errors.Is(err, store.ErrFull):
		return failed(err, "free space there, or raise the quota. "+store.Folder+"trash/ has the former versions of copies, and may be deleted if you don't need them")
	case l.Dir != "" && errors.Is(err, fs.ErrPermission) && !d.running() && d.hasApplicationFolder(l):
		return notTested(fmt.Sprintf("%v, but the service may get the right to write there", err), afterStart)
	case l.Dir != "" && errors.Is(err, fs.ErrPermission) && d.hasApplicationFolder(l):
		return failed(err, "install the output of pharos systemd, and restart the node")
	case l.Dir != "":
		return failed(err, fmt.Sprintf("%s must exist, be writable for the user of the node, and support extended attributes", l.Dir))
	case errors.Is(err, store.ErrNoLock):
		return failed(err, "see docs/locked-copies.md")
	case errors.Is(err, store.ErrBucket):
		return failed(err, fmt.Sprintf("create the bucket %s at %s, or correct its name", l.S3.Bucket, l.S3.Endpoint))
	case errors.Is(err, store.ErrClock):
		return failed(err, "synchronize this host and the server with NTP")
	case errors.Is(err, store.ErrProfile):
		return failed(err, fmt.Sprintf("correct stores.%s.s3.profile", l.Name))
	case errors.Is(err, store.ErrNoCredentials) && l.S3.CredentialsFile != "":
		return failed(err, "correct credential_process in "+l.S3.CredentialsFile)
	case l.S3.CredentialsFile == "" && (errors.Is(err, store.ErrNoCredentials) || errors.Is(err, store.ErrCredentials)):
		return failed(err, fmt.Sprintf("give this host a role with the rights for the bucket %s, or set stores.%s.s3.credentials_file", l.S3.Bucket, l.Name))
	case errors.Is(err, store.ErrCredentials), errors.Is(err, store.ErrReadOnly):
		return failed(err, fmt.Sprintf("correct the access key in %s, or give it the rights for the bucket %s", l.S3.CredentialsFile, l.S3.Bucket))
	}
	if err := store.CheckCredentials(l.S3); err != nil {
		return unusableSecret(err, l.S3.CredentialsFile, "write the access key and its secret into it")
	}
	return failed(err, fmt.Sprintf("check that %s runs, that the firewalls let this host through, and its certificate (%s)",
		l.S3.Endpoint, cmp.Or(l.S3.CAFile, "ca_file")))
}
