package restorer

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/safepath"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// measureEvery is the time after which former data is measured again. An operator may have deleted a part.
const measureEvery = time.Hour

// inspect renews the facts for dry runs until ctx ends.
func (p *place) inspect(ctx context.Context) {
	for ok := true; ok; ok = supervise.Sleep(ctx, inspectEvery) {
		if want := p.desired(); want.target() != "" {
			p.inspectOnce(want)
		}
	}
}

// facts are those of a Status that decide whether a restore can replace the data.
type facts struct {
	replication.Destination
	unusable []string
	idle     bool
}

func (p *place) inspectOnce(want desired) {
	resolved, _ := safepath.Resolve(want.at.Path) // the inspection reports a refused link
	path := cmp.Or(resolved, want.at.Path, p.r.folder)
	f := facts{Destination: p.r.inspect(want.dataset, path)}
	var tried replication.Choice
	p.locked(func() { tried = p.tried })
	f.Mapped = tried.MapOwners(path)
	if want.dataset.Machine() != nil {
		f.Destination = replication.Destination{Key: f.Key, KeyError: f.KeyError}
	}
	for _, argv := range [][]string{want.at.Stop, want.at.Start} {
		if argv == nil {
			continue
		}
		if _, err := p.r.lookPath(argv[0]); err != nil {
			f.unusable = append(f.unusable, shorten(err))
		}
	}
	if want.dataset.DatabaseName() != "" {
		used, err := hasServer(path)
		f.idle = !used && err == nil // Destination has the cause of an error
	}
	p.locked(func() { p.inspected, p.facts = want.target(), f })
}

// measureFormer lists the former data until ctx ends. Measuring it can take minutes, so it does not delay inspect.
func (p *place) measureFormer(ctx context.Context) {
	type measured struct {
		size *int64
		at   time.Time
	}
	known := map[string]measured{}
	for ok := true; ok; ok = supervise.SleepOrWake(ctx, inspectEvery, p.measure) {
		paths := formerPaths(p.desired().at.Path)
		publish := func() {
			var list []FormerData
			for _, path := range paths {
				list = append(list, FormerData{path, known[path].size})
			}
			p.locked(func() { p.former = list })
		}
		publish()
		for _, path := range paths {
			if time.Since(known[path].at) > measureEvery {
				known[path] = measured{sizeOf(ctx, path), time.Now()}
				publish()
			}
		}
	}
}

// maxFormer limits the former data of a place in the node report.
const maxFormer = 50

// formerPaths returns the paths of the data that restores to a configured path have replaced.
func formerPaths(configured string) []string {
	path, err := safepath.Resolve(configured)
	if err != nil {
		return nil // inspect reports a path that can't be used
	}
	paths := pathsBeside(path, formerInfix)
	return paths[:min(len(paths), maxFormer)]
}

// pathsBeside returns the entries beside a path whose names continue its name with a text.
func pathsBeside(path, text string) []string {
	folder, err := safepath.Open(filepath.Dir(path), os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil
	}
	defer folder.Close()
	names, _ := folder.Readdirnames(0)
	slices.Sort(names)
	var paths []string
	for _, name := range names {
		if strings.HasPrefix(name, filepath.Base(path)+text) {
			paths = append(paths, filepath.Join(filepath.Dir(path), name))
		}
	}
	return paths
}

// sizeOf returns the size of the files in a tree, or nil if a part can't be read.
func sizeOf(ctx context.Context, path string) *int64 {
	size, err := safepath.Size(ctx, path)
	if err != nil {
		return nil
	}
	return &size
}
