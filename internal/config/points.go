package config

import (
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
)

// defaultSlotLimit is 10 GiB.
const defaultSlotLimit = 10 << 30

// defaultLast is the default of retention.last.
const defaultLast = 3

// defaultRetention applies to datasets without the key retention.
var defaultRetention = backup.Retention{Last: defaultLast, Hourly: 24, Daily: 14, Monthly: 12}

// origin reads the source of a dataset: a folder in a store, or a path, a database or a machine.
func (r *settingsReader) origin(n *yamlNode, d *replication.Dataset) {
	if n.kind != mapping {
		d.Source = r.location(n, "")
		return
	}
	from := &d.Source
	d.Points = &replication.Points{Retention: defaultRetention, KeyFile: r.keyFile}
	r.object(n, "datasets.NAME.from",
		optional("node", r.nodeRef(&from.Node)),
		optional("site", r.siteRef((*policy.SiteID)(&from.Site))),
		optional("path", r.file(&from.Dir)),
		optional("database", func(v *yamlNode) { d.Points.Database = r.backupSource(v) }),
		optional("machine", func(v *yamlNode) { d.Points.Machine = r.machineSource(v, *from) }),
	)
	if kinds := slices.DeleteFunc([]string{"path", "database", "machine"}, n.has); len(kinds) != 2 {
		r.errorf(n, `expected one of "path", "database" or "machine"`)
	}
	if n.has("machine") && n.has("node") == n.has("site") {
		r.errorf(n, `expected either "node" or "site", between whose hypervisors the machine can migrate`)
	}
	if n.has("path") && n.has("node") == n.has("site") {
		r.errorf(n, `expected either "node" or "site", whose nodes share the path`)
	}
	if i := slices.IndexFunc(r.s.Nodes, func(m Node) bool { return string(m.Name) == from.Node }); i >= 0 {
		from.Site = string(r.s.Nodes[i].Site)
	}
	if r.keyFile == "" {
		r.errorf(n, `recovery points need the key encryption.key_file: see docs/recovery.md`)
	}
}

// backupSource returns the database with this name.
func (r *settingsReader) backupSource(n *yamlNode) *replication.Database {
	d := &replication.Database{SlotLimit: defaultSlotLimit}
	r.databaseRef(&d.Name)(n)
	configured, _ := r.findDatabase(d.Name)
	d.Engine = configured.Engine
	for _, m := range configured.Members {
		if m.Backup.File != "" {
			d.Logins, d.Sites = append(d.Logins, m.Backup), append(d.Sites, string(m.Site))
		}
	}
	if d.Name != "" && len(d.Logins) == 0 {
		r.errorf(n, "needs databases.%s.members.address or backup_dsn_file: see docs/recovery.md", d.Name)
	}
	return d
}

func (r *settingsReader) slotLimit(n *yamlNode, p *replication.Points) {
	var gib int
	r.integer(&gib, 1, 1_000_000)(n)
	if p != nil && p.Database != nil {
		p.Database.SlotLimit = uint64(gib) << 30
	} else {
		r.errorf(n, "has no meaning without a database")
	}
}

func (r *settingsReader) inexactTables(n *yamlNode, p *replication.Points) {
	tables := new([]string)
	if p != nil && p.Database != nil && p.Database.Engine == database.MariaDB {
		tables = &p.Database.InexactTables
	} else {
		r.errorf(n, "has no meaning without a database of MariaDB")
	}
	r.distinct(tables, "names of tables", true, func(dst *string) decodeFunc {
		return r.withText(func(v *yamlNode, name string) {
			*dst = name
			if !strings.Contains(name, ".") {
				r.expected(v, "DATABASE.TABLE")
			}
		})
	})(n)
}

// folder returns the folder of a copy for which none is configured. Recovery points have their own folder.
func folder(d replication.Dataset) string {
	if d.Points != nil {
		return d.Name
	}
	return d.Source.Prefix
}

func (r *settingsReader) snapshotCommand(n *yamlNode, p *replication.Points, set func(*replication.Points, []string)) {
	if argv := r.argv(n); p != nil {
		set(p, argv)
	}
}

func (r *settingsReader) retention(n *yamlNode, p *replication.Points) {
	var keep backup.Retention
	count := func(dst *int) decodeFunc { return r.integer(dst, 0, 10_000) }
	r.object(n, "datasets.NAME.retention",
		optional("last", count(&keep.Last)),
		optional("hourly", count(&keep.Hourly)),
		optional("daily", count(&keep.Daily)),
		optional("weekly", count(&keep.Weekly)),
		optional("monthly", count(&keep.Monthly)),
		optional("yearly", count(&keep.Yearly)),
		optional("log", r.duration(&keep.Log, time.Minute, 3650*24*time.Hour)),
	)
	r.reject(n, "log", p != nil && p.Database == nil, "has no meaning without from.database")
	if keep == (backup.Retention{Log: keep.Log}) {
		r.errorf(n, "expected at least one number, such as {daily: 14}")
	}
	if !n.has("last") {
		keep.Last = defaultLast
	}
	if p != nil {
		p.Retention = keep
	}
}

// validateKind rejects keys that have no meaning for the kind of the dataset.
func (r *settingsReader) validateKind(n *yamlNode, d replication.Dataset) {
	without, reason := []string{"pre", "post", "retention", "restore"}, `has no meaning without recovery points: "from" names a store`
	if d.Points != nil {
		without, reason = []string{"deletes", "trash"}, "has no meaning for recovery points: see retention"
	}
	for _, key := range without {
		r.reject(n, key, true, "%s", reason)
	}
	r.reject(n, "exclude", d.Machine() != nil || d.DatabaseName() != "", "has no meaning for a database or a machine: it selects files")
	r.reject(n, "pre", d.Points != nil && d.Machine() == nil && d.Source.Node == "", "needs from.node: other nodes of the site can't remove the snapshot")
}
