-- The account admin, with which Pharos changes the roles of MariaDB servers.
-- Run this as root on the primary, or let 'pharos databases setup' do it. Replication copies it to the other members.

CREATE USER pharos_admin IDENTIFIED BY 'change-me';
GRANT RELOAD, PROCESS, SLAVE MONITOR, BINLOG MONITOR, REPLICATION SLAVE ADMIN, REPLICATION MASTER ADMIN,
  READ_ONLY ADMIN, CONNECTION ADMIN ON *.* TO pharos_admin;

CREATE DATABASE IF NOT EXISTS pharos;

-- A fenced server is read-only. A restart ends that, so this table has a row as long as the fence must last, and
-- mariadb-init.sql restores it. Each server has its own row: it is not replicated. Aria writes it to disk at once.
-- The procedure commits, because an operator's session may lack autocommit, and sql_log_bin can't change in a transaction.
CREATE TABLE IF NOT EXISTS pharos.fence (fenced BOOL PRIMARY KEY) ENGINE = Aria TRANSACTIONAL = 1;
DELIMITER //
CREATE OR REPLACE PROCEDURE pharos.keep_fence(fenced BOOL) SQL SECURITY DEFINER MODIFIES SQL DATA
BEGIN
  SET sql_log_bin = 0;
  DELETE FROM pharos.fence;
  IF fenced THEN INSERT INTO pharos.fence VALUES (TRUE); END IF;
  COMMIT AND NO CHAIN NO RELEASE;
  SET sql_log_bin = 1;
END//
DELIMITER ;

-- A server starts although its init_file fails, so mariadb-init.sql leaves a row in this table. It is not replicated.
-- The file of earlier builds leaves none, and fails without autocommit.
CREATE TABLE IF NOT EXISTS pharos.failed_start (failed BOOL PRIMARY KEY) ENGINE = Aria TRANSACTIONAL = 1;
CREATE OR REPLACE FUNCTION pharos.start_failure() RETURNS TEXT SQL SECURITY DEFINER READS SQL DATA RETURN CASE
  WHEN EXISTS (SELECT * FROM pharos.failed_start)
    THEN 'init_file failed at the last start, so a restart can end the fence: correct the error in the log of the server, and restart it'
  WHEN NOT @@global.autocommit AND load_file(@@init_file) NOT LIKE '%autocommit%'
    THEN 'init_file fails without autocommit, so a restart would end the fence: replace it with deploy/databases/mariadb-init.sql'
  END;

-- This function lists everything that could write to a fenced server: some accounts and events, and all clients after a
-- restart. It omits accounts that can log in only on the server itself.
CREATE OR REPLACE FUNCTION pharos.fence_gaps() RETURNS TEXT SQL SECURITY DEFINER READS SQL DATA RETURN (
  WITH admins AS (
    SELECT grantee FROM information_schema.user_privileges
    WHERE privilege_type = 'READ_ONLY ADMIN' AND grantee NOT LIKE concat("'", substring_index(user(), '@', 1), "'@%"))
  SELECT group_concat(obstacle SEPARATOR '\n') FROM (
    SELECT concat('account ', grantee, ' can write to a read-only server: run REVOKE READ_ONLY ADMIN ON *.* FROM ', grantee) AS obstacle
    FROM admins WHERE substring_index(grantee, '@', -1) NOT IN ("'localhost'", "'127.0.0.1'", "'::1'", concat("'", @@hostname, "'"))
    UNION ALL
    SELECT concat('event ', event_schema, '.', event_name, ' can write to a read-only server: change its definer, ', definer)
    FROM information_schema.events JOIN admins ON replace(grantee, "'", '') = replace(definer, "'", '')
    WHERE status = 'ENABLED' AND @@event_scheduler = 'ON'
    UNION ALL
    SELECT pharos.start_failure() WHERE NOT @@read_only
    UNION ALL
    SELECT 'a restart would end the fence: set init_file to deploy/databases/mariadb-init.sql in the configuration of the server, and restart it'
    WHERE NOT @@read_only AND coalesce(load_file(@@init_file), @@init_file, '') NOT LIKE '%pharos%') o);

-- With automatic failover, this table has the role of a member of the pair, and mariadb-init.sql restores its settings.
-- Other servers have no row of their own, and keep their settings. A copy of a server has that of its original.
CREATE TABLE IF NOT EXISTS pharos.pair (server_id INT UNSIGNED PRIMARY KEY, role ENUM('primary', 'replica') NOT NULL) ENGINE = Aria TRANSACTIONAL = 1;
CREATE OR REPLACE FUNCTION pharos.pair_role() RETURNS TEXT SQL SECURITY DEFINER READS SQL DATA RETURN (
  SELECT role FROM pharos.pair WHERE server_id = @@global.server_id);
DELIMITER //
CREATE OR REPLACE PROCEDURE pharos.keep_role(next_role TEXT) SQL SECURITY DEFINER MODIFIES SQL DATA
BEGIN
  IF next_role = 'primary' THEN
    SET GLOBAL sync_binlog = 1, GLOBAL innodb_flush_log_at_trx_commit = 1, GLOBAL rpl_semi_sync_master_timeout = ~0,
      GLOBAL rpl_semi_sync_master_wait_point = 'AFTER_SYNC', GLOBAL rpl_semi_sync_master_wait_no_slave = 1;
    SET GLOBAL rpl_semi_sync_master_enabled = 1;
  ELSEIF next_role = 'replica' THEN
    SET GLOBAL rpl_semi_sync_master_enabled = 0, GLOBAL rpl_semi_sync_slave_enabled = 1, GLOBAL slave_net_timeout = least(@@slave_net_timeout, 10);
  END IF;
  IF next_role IS NOT NULL THEN
    SET sql_log_bin = 0;
    REPLACE INTO pharos.pair VALUES (@@global.server_id, next_role);
    SET sql_log_bin = 1;
  END IF;
END//
DELIMITER ;
CREATE OR REPLACE FUNCTION pharos.pair_gaps() RETURNS TEXT SQL SECURITY DEFINER READS SQL DATA RETURN coalesce(pharos.start_failure(), (
  SELECT 'as a primary, this server would not wait after a restart: set init_file to deploy/databases/mariadb-init.sql in the configuration of the server, and restart it'
  FROM DUAL WHERE NOT coalesce(load_file(@@init_file) LIKE '%pharos.keep_role%', @@init_file LIKE '%pharos%', FALSE)));

-- Stored code runs with the privileges of its definer, so any account can pass read_only through the code of an
-- administrator. This function lists such code, and the roles that pass READ_ONLY ADMIN (bit 33) on. Triggers are
-- harmless: they need a write that has passed already.
DELIMITER //
CREATE OR REPLACE FUNCTION pharos.exemptions() RETURNS TEXT SQL SECURITY DEFINER READS SQL DATA
BEGIN
  DECLARE admins TEXT DEFAULT (SELECT json_arrayagg(concat(user, '@', host)) FROM mysql.global_priv
    WHERE cast(json_value(priv, '$.access') AS UNSIGNED) >> 33 & 1);
  DECLARE routines, roles, views TEXT;
  SET routines = (SELECT group_concat(lower(type), ' ', db, '.', name, ' can write to a read-only server as ', definer,
      ': create it with a definer without READ_ONLY ADMIN, or with SQL SECURITY INVOKER' SEPARATOR '\n')
    FROM mysql.proc WHERE security_type = 'DEFINER' AND db <> 'pharos' AND json_contains(admins, json_quote(definer)));
  SET roles = (SELECT group_concat('role ', user, ' can write to a read-only server: run REVOKE READ_ONLY ADMIN ON *.* FROM ',
      if(user = 'PUBLIC', user, quote(user)) SEPARATOR '\n')
    FROM mysql.global_priv g WHERE host = '' AND json_contains(admins, json_quote(concat(user, '@')))
      AND (user = 'PUBLIC' OR EXISTS (SELECT * FROM mysql.roles_mapping m WHERE m.role = g.user AND m.host NOT IN ('localhost', '127.0.0.1', '::1'))
        OR EXISTS (SELECT * FROM mysql.event e WHERE e.definer = concat(g.user, '@'))));
  -- A view passes its definer on to the functions that it calls. Reading all views is slow.
  IF EXISTS (SELECT * FROM mysql.proc WHERE type = 'FUNCTION' AND security_type = 'INVOKER' AND db <> 'sys') THEN
    SET views = (SELECT group_concat(DISTINCT 'view ', table_schema, '.', table_name, ' calls a function as ', v.definer,
        ', which can write to a read-only server: create it with another definer, or with SQL SECURITY INVOKER' SEPARATOR '\n')
      FROM information_schema.views v JOIN mysql.proc p ON p.type = 'FUNCTION' AND p.security_type = 'INVOKER' AND p.db <> 'sys'
        AND locate(concat('`', p.name, '`('), view_definition)
      WHERE v.security_type = 'DEFINER' AND json_contains(admins, json_quote(v.definer)));
  END IF;
  RETURN concat_ws('\n', routines, roles, views);
END//
DELIMITER ;

-- This function lists the places that set read_only at a start. SET GLOBAL hides the origin of a variable, so
-- mariadb-init.sql records it. The present content of a file counts if it is readable. rebuild-mariadb removes its file.
CREATE TABLE IF NOT EXISTS pharos.read_only_origin (place TEXT) ENGINE = Aria;
CREATE OR REPLACE FUNCTION pharos.read_only_settings() RETURNS TEXT SQL SECURITY DEFINER READS SQL DATA RETURN (
  SELECT group_concat(DISTINCT place SEPARATOR ' and ') FROM (
    SELECT convert(global_value_path USING utf8mb4) AS place, FALSE AS recorded FROM information_schema.system_variables
    UNION SELECT convert(place USING utf8mb4), place NOT LIKE '%rebuild.cnf' FROM pharos.read_only_origin) p
  WHERE coalesce(load_file(place) REGEXP '(?mi)^[[:blank:]]*(loose[-_])?read[-_]only[[:blank:]]*(=[[:blank:]]*["'']?(1|on|true)|#|[[:space:]]*$)', recorded));

-- This function lists the MEMORY tables, which the account admin can't see. It opens no table.
CREATE OR REPLACE FUNCTION pharos.memory_tables() RETURNS TEXT SQL SECURITY DEFINER READS SQL DATA RETURN (
  SELECT concat(count(*), ' in all: ', group_concat(table_schema, '.', table_name ORDER BY table_schema, table_name SEPARATOR ', ' LIMIT 10))
  FROM information_schema.tables WHERE engine = 'MEMORY' AND table_type = 'BASE TABLE');

-- A replica disables all scheduled events. This procedure gives one its former state at the new primary. ALTER EVENT
-- would make root its definer, unless the statement names the present one.
-- The version changes with each ALTER EVENT. It is NULL while a second change could get the same time, and for a single
-- execution that is due: a replica can't tell whether the primary has run it.
CREATE OR REPLACE SQL SECURITY DEFINER VIEW pharos.events AS
SELECT concat('`', replace(db, '`', '``'), '`.`', replace(name, '`', '``'), '`') AS name, status,
  concat('`', regexp_replace(regexp_replace(replace(definer, '`', '``'), '@([^@]+)$', '`@`\\1'), '@$', ''), '`') AS definer,
  IF(modified > now() - INTERVAL 2 SECOND OR execute_at <= utc_timestamp(), NULL, md5(concat_ws(0x00, db, name, unix_timestamp(modified)))) AS version
FROM mysql.event;
DELIMITER //
CREATE OR REPLACE PROCEDURE pharos.adopt_event(quoted_name BLOB, enabled BOOL) SQL SECURITY DEFINER MODIFIES SQL DATA
FOR e IN (SELECT name, definer FROM pharos.events WHERE BINARY name = quoted_name AND status = 'SLAVESIDE_DISABLED') DO
  EXECUTE IMMEDIATE concat('ALTER DEFINER = ', e.definer, ' EVENT ', e.name, IF(enabled, ' ENABLE', ' DISABLE'));
END FOR//
DELIMITER ;
GRANT SELECT ON pharos.events TO pharos_admin;

-- For a failover, each replica has a note of the versions of events that are enabled at the primary. It is not replicated.
CREATE TABLE IF NOT EXISTS pharos.event_note (id BOOL PRIMARY KEY, states LONGBLOB) ENGINE = Aria TRANSACTIONAL = 1;
DELIMITER //
CREATE OR REPLACE PROCEDURE pharos.note_events(states LONGBLOB) SQL SECURITY DEFINER MODIFIES SQL DATA
BEGIN
  SET sql_log_bin = 0;
  REPLACE INTO pharos.event_note VALUES (TRUE, states);
  SET sql_log_bin = 1;
END//
DELIMITER ;
GRANT SELECT ON pharos.event_note TO pharos_admin;
GRANT EXECUTE ON pharos.* TO pharos_admin;
