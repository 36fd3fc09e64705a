package database

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/scloudstack/pharos/policy/words"
)

const (
	pgLogicalSlots = `
SELECT string_agg(slot_name, ', ' ORDER BY slot_name) AS names FROM pg_replication_slots
WHERE slot_type = 'logical' AND NOT temporary AND NOT pg_is_in_recovery()`
	pgLacksSearch = `
SELECT NOT pg_is_in_recovery() AND NOT EXISTS (SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
  WHERE nspname = 'pharos' AND proname = 'commits_since' AND has_schema_privilege(n.oid, 'usage')) AS lacks`
	// pgContents returns the unlogged tables of a database, and the results of pgOtherCollations and pgExtensions.
	pgContents = `
SELECT count(*) AS tables, array_to_string((array_agg(oid::regclass::text ORDER BY oid::regclass::text))[:10], ', ') AS names,
  (` + pgOtherCollations + `) AS collations, (` + pgExtensions + `) AS extensions
FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r'`
	// pgOtherCollations names the collations of a database that may sort differently on this host than in its indexes.
	// CASE keeps the server from loading the hundreds of collations that no index uses.
	pgOtherCollations = `
SELECT array_to_string((array_agg(collname ORDER BY collname))[:10], ', ') FROM pg_collation c WHERE CASE
  WHEN collprovider = 'd' THEN (SELECT ` + PostgreSQLOtherCollation + ` FROM pg_database WHERE datname = current_database())
  WHEN collversion IS NOT NULL AND c.oid IN (SELECT unnest(indcollation) FROM pg_index)
    THEN collversion IS DISTINCT FROM pg_collation_actual_version(c.oid) END`
)

// PostgreSQLOtherCollation is an SQL condition for the rows of pg_database whose default collation has another version on
// this host, as with another release of the C library or of ICU.
const PostgreSQLOtherCollation = `datcollversion IS NOT NULL AND datcollversion IS DISTINCT FROM pg_catalog.pg_database_collation_actual_version(oid)`

func (c pgControl) review(ctx context.Context) (Review, error) {
	var found Review
	search, err := one(c.query(ctx, pgLacksSearch))
	if err != nil {
		return found, err
	}
	if search["lacks"] == "t" {
		found.Obstacles = append(found.Obstacles, words.NewObstacle("lost transactions would not be found", "create the schema pharos as in deploy/databases/postgresql.sql"))
	}
	slots, err := one(c.query(ctx, pgLogicalSlots))
	if err != nil {
		return found, err
	}
	if slots["names"] != "" {
		found.LeftBehind = append(found.LeftBehind, fmt.Sprintf("logical replication slots will not exist at the new primary (%s): create them there, and copy the data of their subscribers again", slots["names"]))
	}
	subscriptions, err := c.queryObstacles(ctx, pgHastySubscriptions)
	if err != nil {
		return found, err
	}
	for _, o := range subscriptions {
		found.LeftBehind = append(found.LeftBehind, o.Cause()+": after a failover, copy its tables again, whatever loss the run states")
	}
	c.accessRules(ctx, &found)
	available := c.modules(ctx, &found)
	databases, err := c.query(ctx, "SELECT datname FROM "+pgApplications+" d WHERE datallowconn ORDER BY datname")
	for _, d := range databases {
		r, err := c.contents(ctx, d["datname"])
		c.extensions(&found, available, d["datname"], r["extensions"])
		if r["collations"] != "" {
			found.Risks = append(found.Risks, c.otherCollations(d["datname"], r["collations"]))
		}
		switch {
		case err != nil && strings.Contains(err.Error(), "locale is incompatible"): // replication works without the locale, but no session does
			found.Obstacles = append(found.Obstacles, words.NewObstacle("its host lacks the locale of database "+d["datname"], "install that locale, and restart the server"))
		case err != nil:
			found.LeftBehind = append(found.LeftBehind, fmt.Sprintf("unlogged tables of database %s, if any, will be empty at the new primary. They can't be listed: %v", d["datname"], err))
		case r["tables"] != "0":
			found.LeftBehind = append(found.LeftBehind, fmt.Sprintf("unlogged tables of database %s will be empty at the new primary (%s in all: %s): to keep their rows, first run ALTER TABLE … SET LOGGED", d["datname"], r["tables"], r["names"]))
		}
		if ctx.Err() != nil {
			found.LeftBehind = append(found.LeftBehind, "there was no time to look for unlogged tables in the databases after "+d["datname"])
			break
		}
	}
	return found, err
}

// otherCollations is a risk and no obstacle, because a switchover to a newer host is the usual way to upgrade the system.
func (c pgControl) otherCollations(database, names string) words.Obstacle {
	cause := fmt.Sprintf("%s has other versions of collations than the indexes of database %s (%s), so that it can miss rows and accept duplicate keys", c.host, database, names)
	return words.NewObstacle(cause, "give all members the same release of the operating system, or run REINDEX DATABASE as soon as it is the primary, and then refresh these versions")
}

// contents returns the result of pgContents in a database. Each has its own catalog, and needs its own session.
func (c pgControl) contents(ctx context.Context, database string) (row, error) {
	cfg := c.config.Copy()
	cfg.Database = database
	s, err := dialPostgreSQL(ctx, cfg)
	if err != nil {
		return nil, connectError(ctx, err)
	}
	defer s.close()
	return one(classified{s}.query(ctx, pgContents))
}

// events returns none: PostgreSQL has no scheduler.
func (pgControl) events(context.Context) (Events, error) { return Events{}, nil }

func (pgControl) adoptEvent(context.Context, string, bool) error { return errors.ErrUnsupported }

func (pgControl) noteEvents(context.Context, map[string]bool) error { return errors.ErrUnsupported }
