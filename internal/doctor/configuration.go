package doctor

import (
	"context"
	"errors"
	"path/filepath"
	"slices"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/node"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func (d *doctor) configuration() {
	d.add("user", d.User)
	for _, p := range d.Errors {
		d.add("", failed(p, "correct the line, or the file that it names"))
	}
	gossipKeys := node.CheckKeysFile(d.Settings) // a failure of the subject keys
	for _, p := range d.Warnings {
		if !slices.Contains(d.Errors, p) && !slices.Contains(gossipKeys, p) {
			d.add("", Finding{Result: Warning, Text: p.String()})
		}
	}
	if len(d.Errors) > 0 {
		return
	}
	d.add(d.Settings.Path, passed("is valid, with its zones"))
	if d.running() {
		d.startAll("", d.reload)
	}
	for _, p := range d.peers {
		d.startAll(string(p.Name), func(context.Context) []Finding { return sameFiles(p) })
	}
}

// reload asks the running node, whose sandbox may hide files that this process can read.
func (d *doctor) reload(ctx context.Context) (found []Finding) {
	var diff api.DiffResult
	path, err := filepath.Abs(d.Settings.Path)
	if err == nil {
		diff, err = d.Node.Diff(ctx, path)
	}
	if rejected, is := errors.AsType[*api.Error](err); is && len(rejected.Problems) > 0 {
		return words.Each(rejected.Problems, func(p policy.Problem) Finding {
			return failed(p, "correct it, or let the node read that file: see docs/sandbox.md").of("reload")
		})
	}
	if err != nil {
		return []Finding{notTested(err, "run pharos check --diff").of("reload")}
	}
	for _, p := range diff.Refused {
		found = append(found, failed(p, "correct it, or restart the node if the text says so").of("reload"))
	}
	if found == nil {
		return []Finding{passed("the running node would accept the files").of("reload")}
	}
	return found
}

func sameFiles(p *peer) []Finding {
	switch m, known := p.member(); {
	case !known || m.State != api.Alive:
		return []Finding{notTested("its files are compared only while the two nodes are connected", afterStart)}
	case !m.SameConfig || !m.SameZones:
		return []Finding{failed("it runs with another configuration or other zones", "copy the same files to all nodes, and run pharos reload on each")}
	}
	return []Finding{passed("has the same configuration and zones")}
}
