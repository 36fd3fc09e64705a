package node

import (
	"slices"

	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication/appfolder"
)

const foldersName = "folders"

// OwnerCapabilities give files their owners and modes. They allow a node to change the files of all users, so it keeps
// them only if it needs them at its start, and not for a later reload.
var OwnerCapabilities = []cap.Value{cap.CHOWN, cap.DAC_OVERRIDE, cap.FOWNER, cap.FSETID}

// folders has the states of the folders of applications on all nodes.
type folders struct {
	own     appfolder.Watcher
	reports *reports
}

func (f *folders) states() appfolder.States {
	all := slices.Clone(f.own.States())
	for _, s := range f.reports.sections[appfolder.States](foldersName) {
		all = append(all, s.Value...)
	}
	return all
}

// foldersPart reports whether applications could use the copies in the folders of this node.
func (n *Node) foldersPart(b *builder) (part, error) {
	f := &n.folders
	f.own.Node, f.reports = string(b.settings.Node.Name), &n.reports
	f.own.Set(b.settings.ApplicationFolders(), b.settings.LocalStores())
	p := part{
		name:   foldersName,
		apply:  infallible(func(s *config.Settings) { f.own.Set(s.ApplicationFolders(), s.LocalStores()) }),
		status: func(s *api.Status) { s.Folders = f.states() },
	}
	if b.settings.Node.Roles.Replicate {
		p.run, p.stopWithin = f.own.Run, stopWithin
		p.report = func() any { return f.own.States() }
		p.alarms = func() []policy.AlarmStatus { return f.states().Alarms(f.own.Node) }
	}
	if len(b.settings.ApplicationFolders()) > 0 {
		p.capabilities = OwnerCapabilities
	}
	return n.supervised(p), nil
}
