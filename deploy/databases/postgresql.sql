-- The users with which Pharos changes the roles of PostgreSQL 15 servers. Run this on the primary with psql, as a superuser.

-- admin_dsn_file: blocks the writes of applications, disconnects them, and promotes a replica.
CREATE ROLE pharos_admin LOGIN PASSWORD 'change-me';
GRANT pg_monitor, pg_signal_backend TO pharos_admin;
GRANT EXECUTE ON FUNCTION pg_promote(boolean, integer), pg_reload_conf() TO pharos_admin;
GRANT ALTER SYSTEM ON PARAMETER primary_conninfo, primary_slot_name, synchronous_standby_names TO pharos_admin;

-- Repeat this for the owner of each database. If that is a superuser, use ALTER DATABASE shop OWNER TO pharos_admin.
GRANT shop TO pharos_admin;

-- rebuild-postgresql: copies data from the new primary to the former one. All members can also use this role for replication.
CREATE ROLE replicator LOGIN REPLICATION PASSWORD 'change-me';
GRANT pg_checkpoint TO replicator;
GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean),
  pg_read_binary_file(text), pg_read_binary_file(text, bigint, bigint, boolean) TO replicator;
