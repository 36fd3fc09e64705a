package database

// pgObstacles returns the cause and the next step of each obstacle to a change of the server's role. It is
// vital if this server can't be promoted and opened.
const pgObstacles = `
SELECT 'privilege missing' AS cause, 'run ' || statement || CASE WHEN NOT pg_is_in_recovery() THEN ''
  WHEN vital THEN ' on the primary. If that is lost, put a superuser into admin_dsn_file of this member'
  ELSE ' on the primary, or here after the promotion' END AS next, vital
FROM (
  SELECT pg_has_role(role, 'usage') AS granted, format('GRANT %I TO %I', role, current_user) AS statement, role = 'pg_monitor' AS vital
  FROM unnest(ARRAY['pg_monitor', 'pg_signal_backend']::name[]) role
  UNION ALL
  SELECT has_function_privilege(f, 'execute'), format('GRANT EXECUTE ON FUNCTION %s TO %I', f, current_user),
    CASE f WHEN 'pg_reload_conf()' THEN ` + pgWaits + ` ELSE pg_is_in_recovery() END
  FROM unnest(ARRAY['pg_promote(boolean, integer)', 'pg_reload_conf()']) f
  UNION ALL
  SELECT has_parameter_privilege(p, 'alter system'), format('GRANT ALTER SYSTEM ON PARAMETER %I TO %I', p, current_user),
    p = 'synchronous_standby_names' AND ` + pgWaits + `
  FROM unnest(ARRAY['primary_conninfo', 'primary_slot_name', 'synchronous_standby_names']) p
  UNION ALL
  SELECT pg_has_role(datdba, 'usage'), CASE WHEN rolsuper THEN format('ALTER DATABASE %I OWNER TO %I', datname, current_user)
    ELSE format('GRANT %I TO %I', rolname, current_user) END, NOT datallowconn -- only its owner can open it
  FROM ` + pgApplications + ` d JOIN pg_roles r ON r.oid = datdba
) p WHERE NOT granted
UNION ALL
SELECT format('prepared transaction %L in database %I is open', gid, database), 'run COMMIT PREPARED or ROLLBACK PREPARED there', false
FROM pg_prepared_xacts
UNION ALL
SELECT format('%s session%s of superuser %s in database %s can''t be ended by %s', count(*), CASE WHEN count(*) > 1 THEN 's' END, usename, database, current_user),
  CASE WHEN subscribes THEN 'run ALTER SUBSCRIPTION … DISABLE for the subscriptions there, and enable them after the move' ELSE 'close them' END, false
FROM ` + pgSessions + ` s, starts_with(backend_type, 'logical replication') subscribes -- such a worker returns if it is ended
WHERE protected AND NOT pg_is_in_recovery() GROUP BY usename, database, subscribes
UNION ALL
SELECT format(CASE count(*) WHEN 1 THEN '%s session of %s uses' ELSE '%s sessions of %s use' END || ' database postgres, which a fence leaves open',
  count(*), usename), 'move the data to another database', false
FROM pg_stat_activity WHERE datname = 'postgres' AND backend_type = 'client backend' AND NOT pg_is_in_recovery()
  AND usename <> current_user AND NOT pg_has_role(usesysid, 'pg_read_all_stats', 'usage') -- administrators and monitoring
  AND usesysid NOT IN (SELECT oid FROM pg_roles WHERE rolreplication) -- backups and rebuilds
  GROUP BY usename
UNION ALL
SELECT format('%s controls this server and would undo a change of its role', application_name), 'stop that program, but not the server', true
FROM pg_stat_activity WHERE application_name ~* '^(patroni|repmgr|pg_auto_failover)' GROUP BY application_name
UNION ALL
SELECT 'default_transaction_read_only is on, so that this server rejects writes as a primary',
  'run ALTER SYSTEM SET default_transaction_read_only = off, then SELECT pg_reload_conf()', false
WHERE ` + pgReadOnly + `
UNION ALL
SELECT 'allow_alter_system is off, so that Pharos can''t change the replication', 'set it to on, and reload the server', pg_is_in_recovery() AND ` + pgWaits + `
WHERE current_setting('allow_alter_system', true) = 'off'
UNION ALL
SELECT format('the configuration has an error in %s, so that the server applies no new setting', place), 'correct it, and reload the server',
  pg_is_in_recovery() AND ` + pgWaits + `
FROM ` + pgInvalidFile + ` place WHERE place IS NOT NULL
UNION ALL
SELECT 'replay is paused', 'run SELECT pg_wal_replay_resume()', false -- a promotion ends the pause
WHERE CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END AND NOT ` + pgLimitTooLow + `
UNION ALL
SELECT '` + limitTooLow + `', '` + raiseLimit + `', true WHERE ` + pgLimitTooLow + `
UNION ALL
SELECT 'wal_log_hints is off, so that pg_rewind can''t turn a former primary into a replica', 'set it to on and restart the server', false
WHERE current_setting('wal_log_hints') = 'off' AND current_setting('data_checksums') = 'off'
UNION ALL` + pgKeepsNoLog + `
UNION ALL
SELECT format('replication slot %s would fill the disk once its replica follows another primary', slot_name), 'set max_slot_wal_keep_size, and reload the server', false
FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary AND current_setting('max_slot_wal_keep_size') = '-1'`

// pgWaits is true if the server waits for synchronous replicas, or would as a primary.
const pgWaits = `current_setting('synchronous_standby_names') <> ''`

// pgInvalidFile is the place of an error for which a reload rejects all files, or NULL. A direct call of the function
// would fail without the privilege, even in a branch that is not taken.
const pgInvalidFile = `substring(CASE WHEN has_function_privilege('pg_show_all_file_settings()', 'execute') THEN query_to_xml($$
  SELECT min(coalesce(sourcefile || ', line ' || sourceline, 'a file')) FILTER (WHERE error IS NOT NULL) AS place
  FROM pg_show_all_file_settings() HAVING NOT bool_or(applied)$$, false, true, '')::text END FROM '<place>(.*)</place>')`

// pgOverridden returns the settings that ALTER SYSTEM can't change, like pgObstacles. pg_settings is too slow for the checks of a pair.
const pgOverridden = `
SELECT name || ' is set on the command line of the server, so that Pharos can''t change it', 'move it to the configuration, and restart the server',
  name = 'synchronous_standby_names' AND pg_is_in_recovery() AND setting <> ''
FROM pg_settings WHERE source = 'command line' AND name IN ('primary_conninfo', 'primary_slot_name', 'synchronous_standby_names')`
