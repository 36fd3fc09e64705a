package database

// pgObstacles returns a text for each obstacle to a change of the server's role.
const pgObstacles = `
SELECT 'privilege missing: run ' || statement AS obstacle FROM (
  SELECT pg_has_role(role, 'usage') AS granted, format('GRANT %I TO %I', role, current_user) AS statement
  FROM unnest(ARRAY['pg_monitor', 'pg_signal_backend']::name[]) role
  UNION ALL
  SELECT has_function_privilege(f, 'execute'), format('GRANT EXECUTE ON FUNCTION %s TO %I', f, current_user)
  FROM unnest(ARRAY['pg_promote(boolean, integer)', 'pg_reload_conf()']) f
  UNION ALL
  SELECT has_parameter_privilege(p, 'alter system'), format('GRANT ALTER SYSTEM ON PARAMETER %I TO %I', p, current_user)
  FROM unnest(ARRAY['primary_conninfo', 'primary_slot_name', 'synchronous_standby_names']) p
  UNION ALL
  SELECT pg_has_role(datdba, 'usage'), CASE WHEN rolsuper THEN format('ALTER DATABASE %I OWNER TO %I', datname, current_user)
    ELSE format('GRANT %I TO %I', rolname, current_user) END
  FROM ` + pgApplications + ` d JOIN pg_roles r ON r.oid = datdba
) p WHERE NOT granted
UNION ALL
SELECT format('prepared transaction %s in database %s is open: run COMMIT PREPARED or ROLLBACK PREPARED there', gid, database)
FROM pg_prepared_xacts
UNION ALL
SELECT format('%s sessions of superuser %s in database %s can''t be ended by %s: close them', count(*), usename, database, current_user)
FROM ` + pgSessions + ` s WHERE protected AND NOT pg_is_in_recovery() GROUP BY usename, database
UNION ALL
SELECT format('%s sessions of %s use database postgres, which a fence leaves open: move the data to another database', count(*), usename)
FROM pg_stat_activity WHERE datname = 'postgres' AND backend_type = 'client backend' AND NOT pg_is_in_recovery()
  AND usename <> current_user AND NOT pg_has_role(usesysid, 'pg_read_all_stats', 'usage') -- administrators and monitoring
  AND usesysid NOT IN (SELECT oid FROM pg_roles WHERE rolreplication) -- backups and rebuilds
  GROUP BY usename
UNION ALL
SELECT format('%s controls this server and would undo a fence: this is not supported yet', application_name)
FROM pg_stat_activity WHERE application_name ~* '^(patroni|repmgr|pg_auto_failover)' GROUP BY application_name
UNION ALL
SELECT 'default_transaction_read_only is on, so that this server rejects writes as a primary: remove it from the configuration, and reload the server'
WHERE ` + pgReadOnly + `
UNION ALL
SELECT 'replay is paused: run SELECT pg_wal_replay_resume()'
WHERE CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END
UNION ALL
SELECT 'wal_log_hints is off, so that pg_rewind can''t turn a former primary into a replica: set it to on and restart the server'
WHERE current_setting('wal_log_hints') = 'off' AND current_setting('data_checksums') = 'off'
UNION ALL
SELECT 'wal_keep_size is 0, so that pg_rewind and other replicas may lack parts of the log: set it to max_wal_size or more'
WHERE current_setting('wal_keep_size') = '0'
UNION ALL
SELECT format('replication slot %s would fill the disk once its replica follows another primary: set max_slot_wal_keep_size', slot_name)
FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary AND current_setting('max_slot_wal_keep_size') = '-1'`
