package objects

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/store"
)

// The files of a volume that is not mounted look deleted, and may be too few for max_change. So each
// pass leaves the mount points of both sides for the next one, in Findings.Volumes.

// mostVolumes limits the mount points of a store that are noted, and so the size of a lease.
const mostVolumes = 100

// noteVolume notes an entry if it is a mount point. The top folder does not count: the sandbox of systemd mounts it too.
func (s *survey) noteVolume(o store.Object) {
	if o.Entry.Mounted && o.Key != "" && len(s.volumes) < mostVolumes {
		s.volumes = append(s.volumes, o.Key)
	}
}

// missingVolumes returns the former mount points of a store that are no mount points in its listing.
func (r *Pass) missingVolumes(name string, listed survey) []string {
	return slices.DeleteFunc(slices.Clone(r.volumes[name]), func(key string) bool {
		return slices.Contains(listed.volumes, key) || r.opts.Exclude.Covers(key) // listings omit excluded folders
	})
}

// unmountedSource returns a reason not to apply the changes if one of them is in a missing volume of the source.
func (r *Pass) unmountedSource(ctx context.Context) (*BlockedError, error) {
	missing := r.missingVolumes(r.opts.Source, r.source)
	// An incomplete listing may only have left out the mount point, and deletes nothing.
	if len(missing) == 0 || r.partial {
		return nil, nil
	}
	for p, err := range r.changes.list(ctx) {
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(missing, func(volume string) bool { return strings.HasPrefix(p.key, volume) }); i >= 0 {
			b := r.pending()
			b.Reason = "the volume at " + missing[i] + " is no longer mounted at the source: mount it, or accept the changes"
			return b, nil
		}
	}
	return nil, nil
}

// volumesAfter returns the next Findings.Volumes. Only a complete pass forgets a volume: no change below it is pending then.
func (r *Pass) volumesAfter(complete bool) map[string][]string {
	all := map[string][]string{}
	maps.Copy(all, r.volumes)
	for name, listed := range map[string]survey{r.opts.Source: r.source, r.opts.Target: r.target} {
		keys := listed.volumes
		if !complete {
			keys = append(r.missingVolumes(name, listed), keys...)
		}
		all[name] = keys[:min(len(keys), mostVolumes)]
		if len(keys) == 0 {
			delete(all, name)
		}
	}
	if len(all) == 0 {
		return nil
	}
	return all
}
