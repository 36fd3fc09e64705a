package doctor

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/node"
	"github.com/scloudstack/pharos/replication"
)

// unusableSecret returns the failure for a file that all nodes share. create says how the first node gets it.
func unusableSecret(err error, file, create string) Finding {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return failed(file+" does not exist", "copy it from another node. On the first node, "+create)
	case errors.Is(err, fs.ErrPermission):
		return failed(err, fmt.Sprintf("let the node enter its folder, and run chgrp %d %s; chmod 640 %[2]s", os.Getegid(), file))
	}
	return failed(err, "repair the file, or copy it from another node with mode 0640")
}

func (d *doctor) keys() {
	s := d.Settings
	d.start("node key", d.nodeKey)
	if s.Gossips() {
		d.start("gossip keys", func(context.Context) Finding {
			if err := cluster.CheckKeysFile(s.Cluster.KeysFile); err != nil {
				return unusableSecret(err, s.Cluster.KeysFile, "write the output of pharos cluster gossip-key new into it")
			}
			return passed("%s is valid and private", s.Cluster.KeysFile)
		})
	}
	for _, p := range d.peers {
		if len(p.PublicKey) == 0 {
			d.add("key of "+string(p.Name), failed("the configuration has no public_key, so its messages are rejected",
				fmt.Sprintf("run pharos cluster key show there, and set nodes.%s.public_key on all nodes", p.Name)))
		}
	}
	datasets := slices.DeleteFunc(d.datasets(), func(ds replication.Dataset) bool { return ds.Points == nil })
	if len(datasets) > 0 {
		d.recoveryKey(datasets)
	}
}

func (d *doctor) nodeKey(context.Context) Finding {
	s := d.Settings
	key, err := node.LoadIdentity(s.KeyFile)
	configured := s.Node.PublicKey
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case missing && len(configured) == 0 && !s.Gossips():
		return notTested("the node creates it at its first start", "")
	case missing:
		return failed(err, fmt.Sprintf("restore the file, or run pharos cluster key new and set nodes.%s.public_key on all nodes", s.Node.Name))
	case err != nil:
		return failed(err, "give the file to the user of the node, with mode 0600, or restore it from a backup")
	}
	public := key.Public().(ed25519.PublicKey)
	if !public.Equal(configured) && (len(configured) > 0 || s.Gossips()) {
		return failed(fmt.Sprintf("the key in %s is not nodes.%s.public_key, so other nodes reject its messages", s.KeyFile, s.Node.Name),
			fmt.Sprintf("set public_key: %q on all nodes. If this host is another node, set --node", node.PublicText(public)))
	}
	return passed("%s is valid and private", s.KeyFile)
}

// recoveryKey compares the key with the recovery points, and with the keys of the other nodes.
func (d *doctor) recoveryKey(datasets []replication.Dataset) {
	const object = "recovery key"
	file := datasets[0].Points.KeyFile // all datasets have the same key
	key, err := backup.ReadKey(file)
	if err != nil {
		d.add(object, unusableSecret(err, file, "run age-keygen -o "+file))
		return
	}
	d.add(object, passed("%s is valid and private", file))
	if d.running() {
		d.startAll(object, func(ctx context.Context) []Finding { return d.otherRecoveryKeys(ctx, key.Fingerprint()) })
	}
	opening := make(chan struct{}, maxOpenRepositories)
	for _, ds := range datasets {
		for _, target := range slices.DeleteFunc(slices.Clone(ds.Targets), func(l replication.Location) bool { return !d.usable(l) }) {
			d.start(fmt.Sprintf("%s for %s in %s", object, ds.Name, target.Name), func(ctx context.Context) Finding {
				opening <- struct{}{}
				defer func() { <-opening }()
				return decrypts(ctx, ds, target.Name)
			})
		}
	}
}

// maxOpenRepositories limits the memory: each derives its key with scrypt, and holds its index.
const maxOpenRepositories = 2

func decrypts(ctx context.Context, ds replication.Dataset, target string) Finding {
	slow := notTested("the recovery points were not read in time", "raise --timeout")
	if ctx.Err() != nil {
		return slow
	}
	switch _, err := ds.Restorable(ctx, target, nil); {
	case err == nil:
		return passed("decrypts the recovery points")
	case errors.Is(err, backup.ErrKey):
		return failed(err, "install the key with which they were made, or give the dataset another folder")
	case ctx.Err() != nil: // the error can call them damaged
		return slow
	default: // there are none yet, or the store has a failure of its own
		return notTested(err, "")
	}
}

func (d *doctor) otherRecoveryKeys(ctx context.Context, own string) (found []Finding) {
	all, err := d.Node.Replication(ctx)
	if err != nil {
		return []Finding{notTested(err, "").of("of the other nodes")}
	}
	if i := slices.IndexFunc(all, func(s replication.Status) bool { return len(s.Keys) > 0 }); i >= 0 {
		for _, k := range all[i].Keys {
			if k.Fingerprint != own {
				found = append(found, failed(fmt.Sprintf("it is %s, but this host has %s", k.Fingerprint, own),
					"copy the key that decrypts the recovery points to all nodes with the role replicate").of("of "+k.Node))
			}
		}
	}
	return found
}
