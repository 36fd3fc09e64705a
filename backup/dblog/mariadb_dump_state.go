package dblog

import (
	"context"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy/words"
)

// Definitions and the log can depend on state of their server, which a dump must bring along.

// extensions selects the statements that load the plugins which a definition can need.
const extensions = `SELECT CONCAT('INSTALL PLUGIN IF NOT EXISTS ', plugin_name, ' SONAME ', QUOTE(plugin_library)) FROM information_schema.plugins
WHERE plugin_library IS NOT NULL AND plugin_status = 'ACTIVE' AND plugin_type IN ` + database.MariaDBPluginTypes

const libraryFunctions = `SELECT CONCAT('CREATE ', IF(type = 'aggregate', 'AGGREGATE ', ''), 'FUNCTION IF NOT EXISTS ', name, ' RETURNS ',
ELT(ret + 1, 'STRING', 'REAL', 'INTEGER', 'STRING', 'DECIMAL'), ' SONAME ', QUOTE(dl)) FROM mysql.func`

// optional runs a statement that may fail. The host of a restore may lack a library that nothing needs.
const optional = "DELIMITER ;;\nBEGIN NOT ATOMIC DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END; %s; END;;\nDELIMITER ;\n"

const encryptedTables = `SELECT CONCAT(table_schema, '.', table_name) FROM information_schema.tables
WHERE create_options RLIKE '(?i)encrypted.?=.?yes' AND table_schema NOT IN ` + systemDatabases

const unusualPageSize = "SELECT CONCAT('innodb_page_size = ', @@innodb_page_size) FROM DUAL WHERE @@innodb_page_size <> 16384"

// readServerState writes the state that must precede the definitions, and notes the state that it can't write.
func (d *dump) readServerState(ctx context.Context) error {
	for _, text := range []string{extensions, libraryFunctions} {
		statements, err := list(ctx, d.snapshot, text)
		if err != nil {
			return err
		}
		for _, statement := range statements {
			_, _ = fmt.Fprintf(&d.before, optional, statement) // a buffer never fails
		}
	}
	encrypted, err := list(ctx, d.snapshot, encryptedTables)
	if err != nil {
		return err
	}
	d.settings, err = readSettings(ctx, d.snapshot, pluginsOfDump)
	if err != nil {
		return err
	}
	d.host, err = readHost(ctx, d.snapshot, time.Now())
	if err != nil {
		return err
	}
	d.serverNeeds, err = list(ctx, d.snapshot, unusualPageSize)
	if err != nil {
		return err
	}
	if len(encrypted) > 0 {
		d.serverNeeds = append(d.serverNeeds, "keys for the encrypted tables "+words.Some(encrypted))
	}
	return d.readTimeZones(ctx)
}

// readTimeZones writes the named time zones. A server that has some keeps its own, because their numbers differ.
func (d *dump) readTimeZones(ctx context.Context) error {
	if names, err := list(ctx, d.snapshot, "SELECT name FROM mysql.time_zone_name LIMIT 1"); err != nil || len(names) == 0 {
		return err
	}
	// One statement of about 4 MB: a system table can't be filled from another table (error 1428).
	d.before.WriteString("DELIMITER ;;\nIF NOT EXISTS (SELECT 1 FROM mysql.time_zone_name) THEN\n")
	err := d.writeSystemTables(ctx, "time_zone", "time_zone_transition", "time_zone_transition_type", "time_zone_leap_second", "time_zone_name")
	d.before.WriteString("END IF;;\nDELIMITER ;\n")
	return err
}

// writeSystemTables writes the rows of tables in the database mysql.
func (d *dump) writeSystemTables(ctx context.Context, names ...string) error {
	for _, name := range names {
		t := dumpedTable{name: "mysql." + name, shared: true}
		for row, err := range query(ctx, d.snapshot, "SELECT column_name, data_type FROM information_schema.columns WHERE table_schema = 'mysql' AND table_name = '"+name+"'") {
			if err != nil {
				return err
			}
			t.columns = append(t.columns, exactColumn(quoteName(row[0]), row[1]))
		}
		if err := t.write(ctx, d.snapshot, &d.before); err != nil {
			return fmt.Errorf("dump %s: %w", t.name, err)
		}
	}
	return nil
}
