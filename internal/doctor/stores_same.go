package doctor

import (
	"context"
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/store"
)

// sameStores tests each two stores whose folders would overlap if both were one bucket or directory.
func (d *doctor) sameStores() {
	tested := map[[2]string]bool{}
	var earlier []replication.Location // the targets so far
	for _, ds := range d.datasets() {
		if !d.copies(ds) {
			continue
		}
		for _, target := range ds.Targets {
			for _, other := range slices.Concat([]replication.Location{ds.Source}, earlier) {
				pair := [2]string{other.Name, target.Name}
				twoStores := other.Name != "" && other.Name != target.Name
				reachable := d.usable(target) && d.usable(other)
				if !twoStores || !reachable || !target.PrefixOverlaps(other) || tested[pair] {
					continue
				}
				tested[pair] = true
				d.startAll(target.Name, func(ctx context.Context) []Finding { return d.sameStore(ctx, target, other) })
			}
			earlier = append(earlier, target)
		}
	}
}

// sameStore fails if a target is also another store. It writes only to the target. Other tests report a store that fails.
func (d *doctor) sameStore(ctx context.Context, target, other replication.Location) []Finding {
	ctx, cancel := d.request(ctx)
	defer cancel()
	written, err := target.Open()
	if err != nil {
		return nil
	}
	read, err := other.Open()
	if err != nil {
		return nil
	}
	if same, _ := store.Same(ctx, written.Store, read.Store); !same {
		return nil
	}
	return []Finding{failed(
		fmt.Sprintf("%s/%s and %s/%s overlap, because both stores are the same", other.Name, other.Prefix, target.Name, target.Prefix),
		fmt.Sprintf("correct the endpoint, bucket or dir of stores.%s: copies there can be missing or blocked", target.Name))}
}
