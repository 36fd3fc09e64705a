package config

import (
	"net"
	"slices"
	"strconv"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/probe"
)

const withLogin = "use a service with follows and no check, or an exec check that logs in"

// warnDatabasePorts warns of checks that connect to a database server without logging in.
func (r *settingsReader) warnDatabasePorts() {
	for _, c := range r.checks {
		port := c.of(probe.StandIn).Port()
		engine, known := r.engineAt(c, port)
		onlyConnects := c.TCP != nil && *c.TCP == probe.TCP{Port: port}
		switch {
		case !known:
		case engine.BlocksHosts: // also without expect: the server counts some of those connections
			r.warnf(c.at.get(c.Kind()), "%d is a port of %s, which by default blocks a host after 100 connections without a login (error 1129), "+
				"so that all logins from the node fail: %s", port, engine.Title, withLogin)
		case !onlyConnects:
			r.warnf(c.at.get(c.Kind()), "%d is a port of %s, and this check does not log in, so it can't show that the server works: %s",
				port, engine.Title, withLogin)
		}
	}
}

// engineAt returns the engine of the server that a check finds at a port, and whether there is any.
func (r *settingsReader) engineAt(c *check, port uint16) (database.Engine, bool) {
	hasPort := func(m database.Member) bool {
		return slices.ContainsFunc([]database.Login{m.Monitor, m.Backup, m.Admin, m.Compare}, func(l database.Login) bool {
			_, own, _ := net.SplitHostPort(l.Address)
			return own == strconv.Itoa(int(port))
		})
	}
	// The port of a member can be in a DSN file. A check that waits for a greeting shows it.
	awaitsGreeting := c.TCP != nil && c.TCP.Expect != "" && c.TCP.Send == ""
	followed := c.at.parent.get("follows").textOf("database")
	for _, d := range r.s.Databases.Databases {
		if slices.ContainsFunc(d.Members, hasPort) || awaitsGreeting && d.Name == followed {
			return d.Engine, true
		}
	}
	for _, e := range database.Engines() {
		if e.Port == port {
			return e, true
		}
	}
	return database.Engine{}, false
}
