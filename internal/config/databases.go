package config

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy/words"
)

// databasesSection reads the databases that are measured, copied and moved.
func (r *settingsReader) databasesSection(n *yamlNode) {
	r.eachNamed(n, "database", func(name string, v *yamlNode) {
		d, before := database.Config{Name: name}, len(r.errors)
		r.object(v, "databases.NAME",
			required("engine", oneOf(r.decoder, &d.Engine, values(database.Engines()...)...)),
			required("members", func(v *yamlNode) {
				r.eachItem(v, "members: {site: ..., dsn_file: ...}", false, func(v *yamlNode) { r.databaseMember(&d, v) })
			}),
			optional("rpo", r.duration(&d.RPO, time.Second, 365*24*time.Hour)),
			optional("synchronous", r.boolean(&d.Synchronous)),
			optional("rebuild", func(v *yamlNode) { d.Rebuild = r.argv(v) }),
			optional("failover", func(v *yamlNode) { d.Failover, d.Synchronous = r.failover(v), true }),
		)
		if d.Failover != nil && len(r.errors) == before {
			r.validateFailover(v, &d)
		}
		r.s.Databases.Databases = append(r.s.Databases.Databases, d)
	})
}

func (r *settingsReader) databaseMember(d *database.Config, n *yamlNode) {
	var m database.Member
	r.object(n, "databases.NAME.members",
		required("site", r.siteRef(&m.Site)),
		required("dsn_file", r.file(&m.MonitorDSNFile)),
		optional("backup_dsn_file", r.file(&m.BackupDSNFile)),
		optional("admin_dsn_file", r.file(&m.AdminDSNFile)),
	)
	if m.Site != "" && slices.ContainsFunc(d.Members, func(o database.Member) bool { return o.Site == m.Site }) {
		r.errorf(n.get("site"), "found %s twice, expected one member for each site", m.Site)
	}
	d.Members = append(d.Members, m)
}

// findDatabase returns the database with this name, and reports whether there is such a database.
func (r *settingsReader) findDatabase(name string) (database.Config, bool) {
	for _, d := range r.s.Databases.Databases {
		if d.Name == name {
			return d, true
		}
	}
	return database.Config{}, false
}

// databaseRef reads the name of a database. Without the section databases, it accepts any name.
func (r *settingsReader) databaseRef(dst *string) decodeFunc {
	return func(n *yamlNode) {
		if r.name(dst, "database")(n); *dst != "" && len(r.s.Databases.Databases) > 0 {
			r.knows(n, "database", *dst, words.Each(r.s.Databases.Databases, func(d database.Config) string { return d.Name }))
		}
	}
}
