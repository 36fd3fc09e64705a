package config

import (
	"cmp"
	"net"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// databasesSection reads the databases that are measured, copied and moved.
func (r *settingsReader) databasesSection(n *yamlNode) {
	r.eachNamed(n, "database", func(name string, v *yamlNode) {
		d, before := database.Config{Name: name}, len(r.errors)
		r.object(v, "databases.NAME",
			required("engine", r.oneOf(&d.Engine, values(database.Engines()...)...)),
			optional("credentials_file", r.file(&d.CredentialsFile)),
			required("members", func(v *yamlNode) {
				r.eachItem(v, "members: {site: ..., address: ...}", false, func(v *yamlNode) { r.databaseMember(&d, v) })
			}),
			optional("rpo", r.duration(&d.RPO, time.Second, 365*24*time.Hour)),
			optional("synchronous", r.boolean(&d.Synchronous)),
			optional("rebuild", func(v *yamlNode) { d.Rebuild = r.argv(v) }),
			optional("failover", func(v *yamlNode) { d.Failover, d.Synchronous = r.failover(v), true }),
		)
		r.reject(v, "credentials_file", len(r.errors) == before && !slices.ContainsFunc(d.Members, hasAddress), "has no meaning: no member has an address")
		if d.Failover != nil && len(r.errors) == before {
			r.validateFailover(v, &d)
		}
		r.s.Databases.Databases = append(r.s.Databases.Databases, d)
	})
}

func (r *settingsReader) databaseMember(d *database.Config, n *yamlNode) {
	var m database.Member
	var address string
	replica := true
	isMapping := r.object(n, "databases.NAME.members",
		required("site", r.siteRef(&m.Site)),
		optional("address", r.serverAddress(&address, d.Engine.Port)),
		optional("dsn_file", r.file(&m.Monitor.File)),
		optional("backup_dsn_file", r.file(&m.Backup.File)),
		optional("admin_dsn_file", r.file(&m.Admin.File)),
		optional("compare_dsn_file", r.file(&m.Compare.File)),
		optional("replica", r.boolean(&replica)),
	)
	m.RestoreOnly = !replica
	if isMapping && !n.has("address") && !n.has("dsn_file") && !misspelled(n, "address", []string{"address"}) {
		r.errorf(n, `"address" is missing`)
	}
	for purpose, login := range map[database.Purpose]*database.Login{database.Monitor: &m.Monitor, database.Backup: &m.Backup, database.Admin: &m.Admin, database.Compare: &m.Compare} {
		if address != "" && login.File == "" {
			*login = database.Login{File: r.credentialsFile(d), Address: address, Purpose: purpose}
		}
	}
	if address != "" && slices.ContainsFunc(d.Members, func(o database.Member) bool { return o.Monitor.Address == address }) {
		r.errorf(n.get("address"), "found %s twice, expected another server for each member", address)
	}
	if m.Site != "" && slices.ContainsFunc(d.Members, func(o database.Member) bool { return o.Site == m.Site }) {
		r.errorf(n.get("site"), "found %s twice, expected one member for each site", m.Site)
	}
	d.Members = append(d.Members, m)
}

func hasAddress(m database.Member) bool {
	return m.Monitor.Address != "" || m.Backup.Address != "" || m.Admin.Address != "" || m.Compare.Address != ""
}

// credentialsFile returns the credentials file of a database, and sets it to the default if there is none.
func (r *settingsReader) credentialsFile(d *database.Config) string {
	d.CredentialsFile = cmp.Or(d.CredentialsFile, filepath.Join(r.dir, d.Name+".credentials"))
	return d.CredentialsFile
}

// hostAndPort matches a host name, whose last label is no number, and an optional port.
var hostAndPort = regexp.MustCompile(`^((?:[\w-]+\.)*[a-zA-Z][\w-]*\.?)(?::(\d+))?$`)

// serverAddress reads an IP address or a host name, which a certificate may require, as host:port.
func (d *decoder) serverAddress(dst *string, defaultPort uint16) decodeFunc {
	return d.withText(func(n *yamlNode, text string) {
		host, port := "", strconv.Itoa(int(cmp.Or(defaultPort, 1))) // an invalid engine has no port
		if a, err := netip.ParseAddr(strings.Trim(text, "[]")); err == nil {
			host = a.String()
		} else if a, err := netip.ParseAddrPort(text); err == nil {
			host, port = a.Addr().String(), strconv.Itoa(int(a.Port()))
		} else if m := hostAndPort.FindStringSubmatch(text); m != nil {
			host, port = m[1], cmp.Or(m[2], port)
		}
		if number, err := strconv.ParseUint(port, 10, 16); host == "" || err != nil || number == 0 {
			d.errorf(n, `expected an IP address or a host name with an optional port, such as 10.1.0.20, db-a.example:5433 or "[2001:db8::1]:5433"`) // not quoted: it may be a DSN
			return
		}
		*dst = net.JoinHostPort(host, port)
	})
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
		r.name(dst, "database")(n)
		if *dst != "" && len(r.s.Databases.Databases) > 0 {
			r.knows(n, "database", *dst, words.Each(r.s.Databases.Databases, func(d database.Config) string { return d.Name }))
		}
	}
}

// Purposes returns the purposes for which a database needs accounts, given the features that use it.
func (s *Settings) Purposes(d database.Config) []database.Purpose {
	moves, compares := d.Failover != nil, false
	for _, p := range s.Plans.Plans {
		if slices.ContainsFunc(p.Databases, func(o plan.Database) bool { return o.Name == d.Name }) {
			moves, compares = true, compares || p.Compare
		}
	}
	return selectPurposes(true, moves, len(s.backups(d)) > 0, moves, compares)
}

// backups returns the datasets that copy a database.
func (s *Settings) backups(d database.Config) []replication.Dataset {
	return slices.DeleteFunc(slices.Clone(s.Replication.Datasets), func(o replication.Dataset) bool {
		return o.DatabaseName() != d.Name
	})
}

// NodePurposes returns the purposes of the accounts that a node needs for a database, given its roles.
func (s *Settings) NodePurposes(d database.Config, n Node) []database.Purpose {
	used, roles := s.Purposes(d), n.Roles
	// Without run_on, also nodes that can't reach the store get the account: they limit the slot while the copying node is down.
	copies := slices.ContainsFunc(s.backups(d), func(o replication.Dataset) bool { return o.RunOn == "" || o.RunOn == string(n.Name) })
	return slices.DeleteFunc(selectPurposes(roles.Probe, roles.Plan, roles.Replicate && copies, roles.Plan && d.Engine.NodesRepoint, roles.Plan),
		func(p database.Purpose) bool { return !slices.Contains(used, p) })
}

func selectPurposes(monitor, admin, backup, replicas, compare bool) []database.Purpose {
	selected := map[database.Purpose]bool{database.Monitor: monitor, database.Admin: admin, database.Backup: backup, database.Replication: replicas, database.Compare: compare}
	return slices.DeleteFunc(database.Purposes(), func(p database.Purpose) bool { return !selected[p] })
}
