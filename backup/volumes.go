package backup

import (
	"slices"
	"strings"

	"github.com/scloudstack/pharos/safeguard/safepath"
	"github.com/scloudstack/pharos/store/exclude"
)

// The files of a volume that is not mounted look deleted, and may be too few for max_change. The retention would then
// delete all recovery points that have them. So each recovery point names its mount points.

// noteVolume notes a folder of the source if it is a mount point.
func (r *reading) noteVolume(folder handle, at string) {
	if !safepath.IsMountPoint(folder.File) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.volumes = append(r.volumes, at)
}

// firstVolumes returns note.Volumes. They are sorted, so that each backup selects the same ones.
func (r *reading) firstVolumes() []string {
	const most = 100
	slices.Sort(r.volumes)
	return r.volumes[:min(len(r.volumes), most)]
}

// missingVolumes returns the mount points of a good recovery point that a later one lacks, and does not exclude.
func missingVolumes(good, now Point, excluded exclude.Patterns) []string {
	return slices.DeleteFunc(slices.Clone(good.Volumes), func(folder string) bool {
		return slices.Contains(now.Volumes, folder) || excluded.Covers(folder+"/")
	})
}

// noteVanished sets Change.Unmounted if a file that has left its path was in a missing volume.
func (c *comparison) noteVanished(path string) {
	for _, folder := range c.missingVolumes {
		if strings.HasPrefix(path, folder+"/") {
			c.Unmounted = folder
		}
	}
}
