package database

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/scloudstack/pharos/policy/words"
)

const mariaSettings = `
SELECT pharos.read_only_settings() AS places, @@global.tx_read_only AS tx_read_only, @@slave_exec_mode AS exec_mode,
  @@replicate_do_db AS replicate_do_db, @@replicate_ignore_db AS replicate_ignore_db,
  @@replicate_do_table AS replicate_do_table, @@replicate_ignore_table AS replicate_ignore_table,
  @@replicate_wild_do_table AS replicate_wild_do_table, @@replicate_wild_ignore_table AS replicate_wild_ignore_table`

// MariaDBPluginTypes are the types of plugins that a definition can need. The log may be the first to use one.
const MariaDBPluginTypes = "('AUTHENTICATION', 'DATA TYPE', 'FUNCTION', 'FTPARSER', 'STORAGE ENGINE')"

// MariaDBPluginsOfFiles is an SQL condition for the plugins that the files of a server can need: also those for compression.
const MariaDBPluginsOfFiles = "plugin_type IN " + MariaDBPluginTypes + " OR plugin_name LIKE 'provider%'"

const mariaPlugins = `
SELECT DISTINCT plugin_library AS library FROM information_schema.plugins
WHERE plugin_library IS NOT NULL AND plugin_status = 'ACTIVE' AND (` + MariaDBPluginsOfFiles + `)`

// plugins returns the Host of the server. Replication carries neither INSTALL SONAME nor plugin_load_add.
func (c mariaControl) plugins(ctx context.Context) (Host, error) {
	rows, err := c.query(ctx, mariaPlugins)
	if err != nil {
		return Host{}, err
	}
	loaded := []string{} // nil would be unknown
	for _, r := range rows {
		loaded = append(loaded, "plugin "+r["library"])
	}
	return Host{Modules: loaded, Used: loaded}, nil
}

func (c mariaControl) review(ctx context.Context) (Review, error) {
	var found Review
	settings, err := one(c.query(ctx, mariaSettings))
	if err != nil {
		return found, notInstalled(err)
	}
	sources, err := c.query(ctx, mariaReplication)
	if err != nil {
		return found, err
	}
	found.Host, err = c.plugins(ctx)
	if err != nil {
		return found, err
	}
	logs, err := c.query(ctx, "SHOW MASTER STATUS")
	if err != nil {
		return found, err
	}
	for _, r := range logs {
		for _, filter := range []string{"Binlog_Do_DB", "Binlog_Ignore_DB"} {
			if r[filter] != "" {
				found.Obstacles = append(found.Obstacles, words.NewObstacle(fmt.Sprintf("its replicas lack data because of %s = %s", strings.ToLower(filter), r[filter]), "remove the filter, and copy them again"))
			}
		}
	}
	if settings["exec_mode"] != "IDEMPOTENT" { // that mode skips the changes of missing rows
		found.Risks = c.memoryTables(ctx)
	}
	if len(sources) > 0 {
		found.Obstacles = append(found.Obstacles, closingSettings(settings)...)
		return found, nil
	}
	for _, filter := range mariaFilters { // those of a replica are obstacles of its inspection
		if name := strings.ToLower(filter); settings[name] != "" {
			found.LeftBehind = append(found.LeftBehind, fmt.Sprintf("the former primary will lack data as a replica because of %s = %s: remove the filter", name, settings[name]))
		}
	}
	exemptions, err := c.listed(ctx, "exemptions", "routines that pass the fence are not visible")
	found.Obstacles = append(found.Obstacles, exemptions...)
	return found, err
}

// memoryTables returns the risk of MEMORY tables. A failure is only a risk too: the search is slow with very many tables.
func (c mariaControl) memoryTables(ctx context.Context) []words.Obstacle {
	r, err := one(c.query(ctx, "SET STATEMENT max_statement_time = 1 FOR SELECT pharos.memory_tables() AS list"))
	if err != nil {
		return []words.Obstacle{words.Failure("MEMORY tables, which can stop a replica after its restart, can't be listed", err).
			Until("run deploy/databases/mariadb.sql, or look for them in information_schema.tables")}
	}
	if r["list"] == "" {
		return nil
	}
	return []words.Obstacle{words.NewObstacle("a restart empties the MEMORY tables of a replica ("+r["list"]+"), so that the next change of a row stops its replication",
		"change them to InnoDB. If their rows may be lost, you can set slave_exec_mode = IDEMPOTENT on all members instead")}
}

// closingSettings returns the settings with which a promoted replica rejects writes.
func closingSettings(settings row) []words.Obstacle {
	var list []words.Obstacle
	if settings["places"] != "" {
		list = append(list, words.NewObstacle("read_only in "+settings["places"]+" closes a promoted server at its next restart", "remove it, and run CALL pharos.keep_fence(TRUE) instead"))
	}
	if settings["tx_read_only"] == "1" {
		list = append(list, words.NewObstacle("tx_read_only is on, so that this server rejects writes as a primary", "remove it from the configuration, and run SET GLOBAL tx_read_only = 0"))
	}
	return list
}

// notInstalled adds the remedy to the error of a missing routine or view, or of a missing privilege for it.
func notInstalled(err error) error {
	e, is := errors.AsType[*mysql.MySQLError](err)
	if !is {
		return err
	}
	missing := e.Number == 1305 || e.Number == 1146 // ER_SP_DOES_NOT_EXIST, ER_NO_SUCH_TABLE
	denied := e.Number == 1370 || e.Number == 1142  // ER_PROCACCESS_DENIED_ERROR, ER_TABLEACCESS_DENIED_ERROR
	if missing || denied {
		return fmt.Errorf("%w: run deploy/databases/mariadb.sql", err)
	}
	return err
}

func (c mariaControl) events(ctx context.Context) (Events, error) {
	rows, err := c.query(ctx, "SELECT name, status, version, @@event_scheduler AS scheduler FROM pharos.events ORDER BY name")
	if err != nil || len(rows) == 0 {
		return Events{}, notInstalled(err)
	}
	all := Events{Scheduler: rows[0]["scheduler"] == "ON", Versions: map[string]string{}}
	for _, r := range rows {
		all.Versions[r["name"]] = r["version"]
		switch r["status"] {
		case "ENABLED":
			all.Enabled = append(all.Enabled, r["name"])
		case "DISABLED":
			all.Disabled = append(all.Disabled, r["name"])
		default:
			all.Replicated = append(all.Replicated, r["name"])
		}
	}
	note, err := c.query(ctx, "SELECT states FROM pharos.event_note")
	if len(note) > 0 {
		err = json.Unmarshal([]byte(note[0]["states"]), &all.Noted)
	}
	return all, notInstalled(err)
}

func (c mariaControl) noteEvents(ctx context.Context, states map[string]bool) error {
	text, err := json.Marshal(states)
	if err == nil {
		_, err = c.query(ctx, fmt.Sprintf("CALL pharos.note_events(x'%x')", text))
	}
	return notInstalled(err)
}

func (c mariaControl) adoptEvent(ctx context.Context, name string, enabled bool) error {
	_, err := c.query(ctx, fmt.Sprintf("CALL pharos.adopt_event(x'%x', %t)", name, enabled))
	return err
}
