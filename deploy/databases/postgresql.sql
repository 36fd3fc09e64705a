-- The users with which Pharos changes the roles of PostgreSQL 15 servers. Run this on the primary with psql, as a superuser,
-- or let 'pharos databases setup' do it.

-- The account admin blocks the writes of applications, disconnects them, and promotes a replica.
-- Only automatic failover needs pg_checkpoint and wal_retrieve_retry_interval.
-- With version 16 or newer, also grant pg_use_reserved_connections.
CREATE ROLE pharos_admin LOGIN PASSWORD 'change-me';
GRANT pg_monitor, pg_signal_backend, pg_checkpoint TO pharos_admin;
GRANT EXECUTE ON FUNCTION pg_promote(boolean, integer), pg_reload_conf(), pg_show_all_file_settings() TO pharos_admin;
GRANT ALTER SYSTEM ON PARAMETER primary_conninfo, primary_slot_name, synchronous_standby_names, wal_retrieve_retry_interval TO pharos_admin;

-- Before a former primary is rebuilt, these functions find its transactions that the new primary lacks. They must be in
-- database postgres. pg_walinspect is a part of PostgreSQL's contrib modules.
CREATE SCHEMA IF NOT EXISTS pharos;
GRANT USAGE ON SCHEMA pharos TO pharos_admin;
CREATE EXTENSION IF NOT EXISTS pg_walinspect SCHEMA pharos;
CREATE OR REPLACE FUNCTION pharos.promoted_at() RETURNS pg_lsn SECURITY DEFINER SET search_path = pg_catalog, pg_temp RETURN (
  SELECT m[1]::pg_lsn FROM regexp_matches(pg_read_file('pg_wal/' || left(pg_walfile_name(pg_current_wal_lsn()), 8) || '.history'),
    '^\d+\t(\S+)', 'gn') WITH ORDINALITY AS line(m, n) ORDER BY n DESC LIMIT 1);
-- A transaction counts if it changed rows, or did all its work before the start or in subtransactions. Rows of pg_database
-- (a fence) and of statistics (autovacuum) do not count.
CREATE OR REPLACE FUNCTION pharos.commits_since(start pg_lsn) RETURNS bigint SECURITY DEFINER SET search_path = pg_catalog, pg_temp RETURN (
  SELECT count(*) FROM (
    SELECT FROM pharos.pg_get_wal_records_info(start, pg_current_wal_flush_lsn()) GROUP BY xid::text
    HAVING bool_or(resource_manager = 'Transaction' AND record_type IN ('COMMIT', 'PREPARE', 'COMMIT_PREPARED'))
      AND (bool_and(resource_manager = 'Transaction') OR bool_or(record_type = 'COMMIT_PREPARED' OR description LIKE '%subxacts:%'
        OR resource_manager LIKE 'Heap%' AND record_type ~ 'INSERT|UPDATE|DELETE' AND block_ref !~ 'rel \d+/\d+/(1262|2619|2840|3429|3430) '))) t);

-- A query or a dump on a replica can hold up its replay, and so its promotion. This function ends the transactions there,
-- also those of superusers. It does nothing on a primary.
CREATE OR REPLACE FUNCTION pharos.end_queries() RETURNS bigint SECURITY DEFINER SET search_path = pg_catalog, pg_temp RETURN (
  SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
  WHERE pg_is_in_recovery() AND backend_type = 'client backend' AND xact_start IS NOT NULL AND usename <> session_user);

-- Replication does not carry pg_hba.conf, so Pharos compares that of the members. This function omits the options, which can have passwords.
CREATE OR REPLACE FUNCTION pharos.access_rules() RETURNS json SECURITY DEFINER SET search_path = pg_catalog, pg_temp RETURN (
  SELECT coalesce(json_agg(json_build_object('type', type, 'database', d, 'user', u, 'method', auth_method, 'address', concat(address, (
    SELECT '/' || min(n) FROM generate_series(0, 128) n
    WHERE CASE WHEN n <= masklen(netmask::inet) THEN netmask(set_masklen(netmask::inet, n)) = netmask::inet END))) ORDER BY line), '[]')
  FROM (SELECT row_number() OVER () AS line, * FROM pg_hba_file_rules) r, unnest(database) d, unnest(user_name) u WHERE error IS NULL);
REVOKE ALL ON FUNCTION pharos.promoted_at(), pharos.commits_since(pg_lsn), pharos.end_queries(), pharos.access_rules() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION pharos.promoted_at(), pharos.commits_since(pg_lsn), pharos.end_queries(), pharos.access_rules() TO pharos_admin;

-- Only the owner of a database can close it, so repeat this for each owner. pharos_admin can then read, change and drop all that
-- the owner has. Never grant a role that is a superuser or can become one (as a member of one or of the roles for the files and
-- programs of the server, or with CREATEROLE in version 15). Use ALTER DATABASE shop OWNER TO pharos_admin, which lets it drop the database.
GRANT shop TO pharos_admin;

-- The account replication: replicas follow the primary with it, and rebuild-postgresql copies data to a former primary.
CREATE ROLE replicator LOGIN REPLICATION PASSWORD 'change-me';
GRANT pg_checkpoint TO replicator;
GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean),
  pg_read_binary_file(text), pg_read_binary_file(text, bigint, bigint, boolean) TO replicator;
