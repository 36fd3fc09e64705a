package database

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/scloudstack/pharos/policy/words"
)

const (
	pgPreloaded = `
SELECT regexp_replace(library, '^.*/|\.so$', '', 'g') || ' in ' || name AS module
FROM pg_settings, regexp_split_to_table(setting, '[", ]+') library
WHERE name IN ('shared_preload_libraries', 'session_preload_libraries') AND library <> ''`
	pgOffered = `SELECT name, version FROM pg_available_extensions() LEFT JOIN pg_available_extension_versions() USING (name)`
	// pgExtensions returns the versions of the extensions of a database as JSON.
	pgExtensions  = `SELECT coalesce(json_object_agg(extname, extversion), '{}') FROM pg_extension`
	pgAccessRules = `SELECT pharos.access_rules() AS rules`
)

// offered has the versions that a host can install, by the names of their extensions.
type offered map[string][]string

func extensionModule(name, version string) string { return "extension " + name + " " + version }

// modules sets the Modules of a review. A failure is only a risk, because a promotion needs none of them.
func (c pgControl) modules(ctx context.Context, found *Review) offered {
	preloaded, err := c.query(ctx, pgPreloaded)
	var versions []row
	if err == nil {
		versions, err = c.query(ctx, pgOffered)
	}
	if err != nil {
		found.Risks = append(found.Risks, words.Failure("the extensions of "+c.host+" can't be listed", err).Until("compare the packages of all members"))
		return nil
	}
	found.Host.Used = words.Each(preloaded, func(r row) string { return r["module"] })
	found.Host.Modules = slices.Clone(found.Host.Used)
	all := offered{}
	for _, r := range versions {
		all[r["name"]] = append(all[r["name"]], r["version"])
		found.Host.Modules = append(found.Host.Modules, extensionModule(r["name"], r["version"]))
	}
	return all
}

// extensions adds the result of pgExtensions in a database to a review. A missing extension is a risk of this
// server alone, so that a failover names it also without the primary.
func (c pgControl) extensions(found *Review, all offered, database, text string) {
	var installed map[string]string
	if all == nil || json.Unmarshal([]byte(text), &installed) != nil { // the review has the failure
		return
	}
	var missing []string
	for _, name := range slices.Sorted(maps.Keys(installed)) {
		switch {
		case all[name] == nil:
			missing = append(missing, name)
		case isNewer(installed[name], all[name]):
			missing = append(missing, name+" "+installed[name])
		// A version that no host can install any more usually works with the present library.
		case slices.Contains(all[name], installed[name]):
			found.Host.Used = append(found.Host.Used, extensionModule(name, installed[name]))
		}
	}
	if len(missing) > 0 {
		cause := fmt.Sprintf("%s lacks extensions of database %s (%s), so that statements fail there", c.host, database, firstTen(missing))
		found.Risks = append(found.Risks, words.NewObstacle(cause, "install their packages on all members"))
	}
}

// isNewer reports whether a version of an extension is later than all that a host offers. Only numbers have an order.
func isNewer(version string, offered []string) bool {
	numbers := func(text string) (list []int) {
		for part := range strings.SplitSeq(text, ".") {
			n, err := strconv.Atoi(part)
			if err != nil {
				break
			}
			list = append(list, n)
		}
		return list
	}
	return !slices.ContainsFunc(offered, func(o string) bool { return slices.Compare(numbers(o), numbers(version)) >= 0 })
}

// accessRules sets the Access of a review.
func (c pgControl) accessRules(ctx context.Context, found *Review) {
	r, err := one(c.query(ctx, pgAccessRules))
	if err == nil {
		err = json.Unmarshal([]byte(r["rules"]), &found.Host.Access)
	}
	if err != nil {
		found.Host.Access = nil
		found.Risks = append(found.Risks, words.Failure("pg_hba.conf of "+c.host+" can't be compared with that of other members", err).
			Until("repeat pharos databases setup, or create pharos.access_rules as in deploy/databases/postgresql.sql"))
	}
}

// AccessRule is a line of pg_hba.conf, for one of its databases and one of its users.
type AccessRule struct {
	Type     string `json:"type"`
	Database string `json:"database"`
	User     string `json:"user"`
	Address  string `json:"address"` // a network, a name, or "" for the type local
	Method   string `json:"method"`
}

// String returns the rule as a line of that file.
func (r AccessRule) String() string {
	return strings.Join(strings.Fields(r.Type+" "+r.Database+" "+r.User+" "+r.Address+" "+r.Method), " ")
}

// covers reports whether a rule matches all clients of another rule. It can't resolve groups and names of hosts.
func (r AccessRule) covers(other AccessRule) bool {
	matches := func(own, wanted string) bool { return own == wanted || own == "all" }
	network, _ := netip.ParsePrefix(r.Address) // an invalid prefix contains nothing
	clients, _ := netip.ParsePrefix(other.Address)
	hasNetwork := network.Contains(clients.Addr()) && network.Bits() <= clients.Bits()
	hasAddress := matches(r.Address, other.Address) || hasNetwork
	hasType := r.Type == other.Type || r.Type == "host" && other.Type != "local"
	return hasType && hasAddress && matches(r.Database, other.Database) && matches(r.User, other.User)
}

// methodFor returns the way in which the clients of a rule must log in, by the first rule that covers them.
func methodFor(clients AccessRule, rules []AccessRule) string {
	i := slices.IndexFunc(rules, func(r AccessRule) bool { return r.covers(clients) })
	if i < 0 {
		return "reject"
	}
	if method := rules[i].Method; method != "md5" && method != "scram-sha-256" {
		return method
	}
	return "password" // the client sends the same one
}

// rejectedRules returns the rules of a source whose clients may be unable to log in at a target.
func rejectedRules(source, target []AccessRule) (lines []string) {
	for _, r := range source {
		// Each member may name only the other members there. A rebuild with --check tests them.
		if r.Database == "replication" {
			continue
		}
		before, after := methodFor(r, source), methodFor(r, target)
		if before != "reject" && after != before && after != "trust" {
			lines = append(lines, r.String())
		}
	}
	return lines
}
