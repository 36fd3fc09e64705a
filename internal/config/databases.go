package config

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe/lag"
)

// databasesSection reads the databases whose replication lag is measured.
func (r *settingsReader) databasesSection(n *yamlNode) {
	r.eachNamed(n, "database", func(name string, v *yamlNode) {
		d := lag.Database{Name: name}
		control := plan.Database{Name: name}
		r.object(v, "databases.NAME",
			required("engine", oneOf(r.decoder, &d.Engine, values(database.PostgreSQL, database.MariaDB)...)),
			required("members", func(v *yamlNode) {
				r.eachItem(v, "members: {site: ..., dsn_file: ...}", false, func(v *yamlNode) { r.databaseMember(&d, &control, v) })
			}),
			optional("rpo", r.duration(&d.RPO, time.Second, 365*24*time.Hour)),
			optional("synchronous", r.boolean(&control.Synchronous)),
			optional("rebuild", func(v *yamlNode) { control.Rebuild = r.argv(v) }),
		)
		control.Engine = d.Engine
		r.controlled[name] = control
		r.s.Databases.Databases = append(r.s.Databases.Databases, d)
	})
}

func (r *settingsReader) databaseMember(d *lag.Database, control *plan.Database, n *yamlNode) {
	var m lag.Server
	var backup, admin string
	r.object(n, "databases.NAME.members",
		required("site", r.siteRef((*policy.SiteID)(&m.Site))),
		required("dsn_file", r.file(&m.DSNFile)),
		optional("backup_dsn_file", r.file(&backup)),
		optional("admin_dsn_file", r.file(&admin)),
	)
	if backup != "" {
		r.backupDSNs[d.Name] = append(r.backupDSNs[d.Name], backup)
	}
	if m.Site != "" && slices.ContainsFunc(d.Members, func(o lag.Server) bool { return o.Site == m.Site }) {
		r.errorf(n.get("site"), "found %s twice, expected one member for each site", m.Site)
	}
	d.Members = append(d.Members, m)
	control.Members = append(control.Members, plan.Member{Site: policy.SiteID(m.Site), DSNFile: admin})
}

// databaseRef reads the name of a database. Without the section databases, it accepts any name.
func (r *settingsReader) databaseRef(dst *string) decodeFunc {
	return func(n *yamlNode) {
		if r.name(dst, "database")(n); *dst != "" && len(r.s.Databases.Databases) > 0 {
			r.knows(n, "database", *dst, words.Each(r.s.Databases.Databases, func(d lag.Database) string { return d.Name }))
		}
	}
}
