package backup

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/integration/tier"
)

// awkwardStates are states that a server keeps, but that it would not accept as statements in the order of a dump.
// Each has statements for the time before the dump, and for the log.
var awkwardStates = map[string][2]string{
	"accounts": {`CREATE USER rep IDENTIFIED BY 'x'; CREATE ROLE clerk; CREATE ROLE former; CREATE USER boss; CREATE ROLE orphan WITH ADMIN boss;
CREATE TABLE old (id INT); GRANT SELECT ON old TO rep, clerk, PUBLIC; GRANT INSERT ON old TO rep; DROP TABLE old;
CREATE TABLE c (id INT, x INT); GRANT SELECT (x) ON c TO rep; ALTER TABLE c DROP x;
CREATE DATABASE gone; CREATE PROCEDURE gone.p() SELECT 1; GRANT EXECUTE ON PROCEDURE gone.p TO rep; DELETE FROM mysql.proc WHERE db = 'gone';
GRANT clerk TO rep; GRANT former TO rep; SET DEFAULT ROLE former FOR rep; DROP ROLE former; DROP USER boss;
GRANT ALL ON stock.* TO rep; GRANT PROXY ON pharos_backup TO rep`, "REVOKE INSERT ON old FROM rep"},
	"sequences": {`CREATE DATABASE util CHARSET latin2; CREATE SEQUENCE util.s START WITH 7 NOCACHE; CREATE SEQUENCE util.dropped;
CREATE DATABASE gone; CREATE SEQUENCE gone.s;
CREATE TABLE q (a INT DEFAULT NEXTVAL(util.s), d DATE DEFAULT '2020-02-31'); INSERT INTO q VALUES ();
CREATE TABLE r (b INT DEFAULT NEXTVAL(util.dropped), c INT DEFAULT NEXTVAL(gone.s)); INSERT INTO r VALUES ();
DROP SEQUENCE util.dropped; DROP DATABASE gone`, "INSERT INTO q VALUES (); CREATE SEQUENCE util.dropped; CREATE DATABASE gone"},
	"strings": {
		"CREATE VIEW w AS SELECT 1; CREATE TABLE q (a CHAR(50) DEFAULT 'nextval(`stock`.`w`)', b TEXT DEFAULT 'it''s nextval(`sys`.`s`)')",
		"INSERT INTO q VALUES ()",
	},
	"definers": {`CREATE USER dev, weak; CREATE ROLE team; GRANT ALL ON *.* TO dev, weak, team;
CREATE DEFINER = dev VIEW z AS SELECT v FROM t; CREATE DEFINER = weak VIEW y AS SELECT v FROM z; CREATE DEFINER = team VIEW x AS SELECT v FROM y;
CREATE VIEW a AS SELECT v, 'é;' AS e FROM x; DROP USER dev; DROP ROLE team; REVOKE ALL ON *.* FROM weak`, "CREATE USER dev"},
	"functions": {`CREATE USER dev; GRANT ALL ON *.* TO dev; CREATE DATABASE util;
CREATE FUNCTION f(i INT) RETURNS INT DETERMINISTIC RETURN i + 1; CREATE DEFINER = dev FUNCTION util.f(i INT) RETURNS INT DETERMINISTIC RETURN i;
CREATE VIEW w AS SELECT f(v) AS x FROM t; CREATE SQL SECURITY INVOKER VIEW i AS SELECT f(x) AS x FROM w;
CREATE VIEW u AS SELECT util.f(v) AS x FROM t; CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW SET NEW.v = 1; REVOKE ALL ON *.* FROM dev`, "DROP VIEW u"},
	"hidden period": {`CREATE TABLE q (a INT) WITH SYSTEM VERSIONING; INSERT INTO q VALUES (1);
CREATE TRIGGER g AFTER UPDATE ON q FOR EACH ROW SET @since = OLD.row_start, @until = OLD.row_end`, "INSERT INTO q VALUES (2)"},
	"triggers": {`CREATE TABLE q (a INT, x INT, y INT); INSERT INTO q VALUES (1, 2, 3);
CREATE TRIGGER g BEFORE UPDATE ON q FOR EACH ROW SET NEW.X = old.y + NEW.A + LENGTH('old.txt');
CREATE TRIGGER h BEFORE INSERT ON q FOR EACH ROW SET NEW.x = 1; ALTER TABLE q DROP x, DROP y`, "DROP TRIGGER h; INSERT INTO q VALUES (4)"},
}

const definitionsAndAccounts = `SELECT schema_name, default_character_set_name FROM information_schema.schemata WHERE schema_name IN ('util', 'gone') ORDER BY 1;
SELECT table_schema, table_name, table_type FROM information_schema.tables WHERE table_schema IN ('stock', 'util', 'gone') ORDER BY 1, 2;
SELECT table_name, column_name, column_default FROM information_schema.columns WHERE table_schema = 'stock' AND table_name IN ('q', 'r') ORDER BY 1, 2;
SELECT table_name, view_definition, definer, security_type, collation_connection FROM information_schema.views WHERE table_schema = 'stock' ORDER BY 1;
SELECT trigger_name, action_statement FROM information_schema.triggers WHERE trigger_schema = 'stock' ORDER BY 1;
SELECT User, Host, Priv FROM mysql.global_priv WHERE User NOT IN ('mysql', 'mariadb.sys', 'dev') ORDER BY 1, 2;
SELECT * FROM mysql.roles_mapping WHERE User = 'rep'; SELECT * FROM mysql.db WHERE User = 'rep'; SELECT * FROM mysql.proxies_priv WHERE User = 'rep';
SELECT User, Table_name, Table_priv, Column_priv FROM mysql.tables_priv ORDER BY 1, 2; SELECT * FROM mysql.columns_priv; SELECT * FROM mysql.procs_priv;
CREATE TABLE IF NOT EXISTS stock.q (a INT); SELECT * FROM stock.q`

func TestMariaDBDumpLoads(t *testing.T) {
	tier.System(t)
	t.Parallel()
	for name, state := range awkwardStates {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const session = "USE stock; SET sql_mode = 'ALLOW_INVALID_DATES';"
			m, b := createMariaDB(t), newBackup(t)
			m.sql(session + state[0])
			b.stream(m, true)
			point := b.base()
			m.sql(session + state[1])
			b.wait()
			restored, _ := b.restoreDirectory(point)
			if got, want := restored.sql(definitionsAndAccounts), m.sql(definitionsAndAccounts); got != want {
				t.Errorf("found\n%s\nwant\n%s", got, want)
			}
		})
	}
}

func TestMariaDBDumpLoadsWithoutRoot(t *testing.T) {
	tier.System(t)
	t.Parallel()
	m, b := createMariaDB(t), newBackup(t)
	m.sql("RENAME USER root@localhost TO boss@localhost")
	m.client = []string{"mariadb", "--no-defaults", "-S", m.dir + "/sock", "-u", "boss", "-NBe"}
	b.stream(m, true)
	restored, _ := b.restoreDirectory(b.base())
	if got := restored.sql("SHOW GRANTS"); !strings.Contains(got, "ALL PRIVILEGES ON *.* TO `root`@`localhost` IDENTIFIED VIA unix_socket") {
		t.Errorf("found %q, expected a root that logs in through the socket", got)
	}
}

func TestMariaDBDumpLoadsPartlyWithoutStandIns(t *testing.T) {
	tier.System(t)
	t.Parallel()
	m, target, b := createMariaDB(t), newMariaDB(t), newBackup(t)
	m.sql("CREATE USER dev; CREATE DEFINER = dev VIEW stock.w AS SELECT 1")
	b.stream(m, true)
	base, err := b.server.StartBaseBackup(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	dump, err := io.ReadAll(base)
	if err = errors.Join(err, base.Close()); err != nil {
		t.Fatal(err)
	}
	broken := strings.NewReader(strings.Replace(string(dump), "CREATE ALGORITHM", "BROKEN ALGORITHM", 1))
	_, err = b.server.Restore(t.Context(), dblog.Restore{Base: broken, DSNFile: dsnFile(t, target.dsn("root"))})
	if err == nil || !strings.Contains(err.Error(), "BROKEN") {
		t.Errorf("found %v, expected that the load fails at the view", err)
	}
	const left = `SELECT User FROM mysql.global_priv WHERE User = 'dev'
UNION SELECT grantee FROM information_schema.user_privileges WHERE grantee LIKE '_dev_@%'`
	if got := target.sql(left); got != "" {
		t.Errorf("found the stand-in %s", got)
	}
}

// No server accepts a view whose table, column or function is missing. So no dump must have one.
func TestMariaDBDumpNamesInvalidView(t *testing.T) {
	tier.System(t)
	t.Parallel()
	m, b := createMariaDB(t), newBackup(t)
	b.stream(m, true)
	for _, kind := range []string{"DEFINER = root@localhost", "DEFINER = nobody", "SQL SECURITY INVOKER"} {
		for _, damage := range []string{"DROP TABLE old", "ALTER TABLE old DROP x", "DROP FUNCTION f"} {
			m.sql(`USE stock; CREATE OR REPLACE TABLE old (id INT, x INT); CREATE OR REPLACE FUNCTION f(i INT) RETURNS INT DETERMINISTIC RETURN i;
CREATE OR REPLACE ` + kind + " VIEW w AS SELECT f(id), x FROM old;" + damage)
			base, err := b.server.StartBaseBackup(t.Context())
			if err == nil {
				_ = base.Close()
			}
			if err == nil || !strings.Contains(err.Error(), "the view `stock`.`w` is invalid") {
				t.Errorf("%s, %s: found %v, expected the name of the view", kind, damage, err)
			}
		}
	}
}
