package doctor

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/appfolder"
)

// folders tests whether applications could use the copies in the folders of this node.
func (d *doctor) folders() {
	for _, f := range d.Settings.ApplicationFolders() {
		d.startAll("folder of "+f.Dataset, func(ctx context.Context) []Finding {
			state, omitted, err := appfolder.Inspect(ctx, f, math.MaxInt)
			if err != nil && ctx.Err() == nil {
				return []Finding{d.unreadable(err)}
			}
			// The application writes through a group, whoever owns a file. Several users are an obstacle with its own remedy.
			if state.Group != "" || len(state.Users) > 0 {
				omitted.OtherOwners = appfolder.Sample{}
			}
			return append([]Finding{d.usability(state)}, omissions(omitted, state.Owner, err)...)
		})
	}
}

// sourceACLs warns of the ACLs in the sources of copies that folders leaves out, because no service or plan uses them.
func (d *doctor) sourceACLs() {
	for _, ds := range d.datasets() {
		path := d.Settings.Replication.LocalDirectory(ds.Source)
		if ds.Points != nil || path == "" || d.hasApplicationFolder(ds.Source) {
			continue
		}
		d.startAll("folder of "+ds.Name, func(ctx context.Context) []Finding {
			state, omitted, err := appfolder.Inspect(ctx, appfolder.Folder{Path: path}, math.MaxInt)
			if err != nil && ctx.Err() == nil {
				return nil // the test of the source reports it
			}
			return omissions(appfolder.Omissions{OtherACLs: omitted.OtherACLs}, state.Owner, err)
		})
	}
}

func (d *doctor) hasApplicationFolder(l replication.Location) bool {
	path := d.Settings.Replication.LocalDirectory(l)
	return slices.ContainsFunc(d.Settings.ApplicationFolders(), func(f appfolder.Folder) bool { return f.Path == path })
}

func (d *doctor) usability(s appfolder.State) Finding {
	s.Node = string(d.Settings.Node.Name)
	s.GivesAway = !d.running() || slices.ContainsFunc(d.Status.Folders, func(o appfolder.State) bool { return o.Node == s.Node && o.GivesAway })
	if o, found := append(appfolder.States{s}, d.Status.Folders...).Obstacle(s); found {
		return failed(o.Cause(), o.Next())
	}
	if !d.running() {
		return notTested("the rights of the node and the folders of the other sites are not known", afterStart)
	}
	return passed("copies in %s belong to %s", s.Path, s.Owner)
}

// omissions returns the warnings of an inspection. interrupted is its error, or nil if it has read all files.
func omissions(o appfolder.Omissions, owner string, interrupted error) (findings []Finding) {
	warn := func(s appfolder.Sample, noun, effect, remedy string) {
		if s.Count > 0 {
			text := fmt.Sprintf("it has %s, such as %s: %s", words.Count(s.Count, noun), words.And(s.First), effect)
			findings = append(findings, Finding{Result: Warning, Text: text, Remedy: remedy})
		}
	}
	warn(o.Special, "special file", "a copy leaves them out", "create them at each site, if the application needs them")
	warn(o.OtherOwners, "file", "they do not belong to "+owner+", but their copies get the owner of the top folder",
		"give them to "+owner+", unless their owner does not matter")
	warn(o.OtherACLs, "file", "their ACLs are not copied, so some users lose their access to the copies, and older copies may be more open than their source",
		"close those copies with chmod go=, and use recovery points with places if other users than the owner need the files")
	if interrupted != nil {
		findings = append(findings, notTested("not all of its files were read in time", "raise --timeout"))
	}
	return findings
}
