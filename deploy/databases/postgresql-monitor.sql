-- The account monitor only reads. Run this on the primary, or let 'pharos databases setup' do it.
CREATE ROLE pharos LOGIN PASSWORD 'change-me';
GRANT pg_read_all_stats TO pharos;

-- To find a full disk, each node writes a temporary file of 100 kB every 5 s. No limit must prevent that, and no log list it.
ALTER ROLE pharos SET temp_file_limit = '1GB';
ALTER ROLE pharos SET log_temp_files = -1;

-- This function lists the former data that rebuild-postgresql has kept and that still exists. It must be in database postgres.
CREATE SCHEMA IF NOT EXISTS pharos;
CREATE OR REPLACE FUNCTION pharos.kept_folders() RETURNS text SECURITY DEFINER SET search_path = pg_catalog, pg_temp RETURN (
  SELECT string_agg(line, E'\n') FROM string_to_table(pg_read_file('pharos-kept', 0, 65536, true), E'\n') line
  WHERE CASE WHEN line <> '' THEN (pg_stat_file(split_part(line, E'\t', 2), true)).isdir END);
REVOKE ALL ON FUNCTION pharos.kept_folders() FROM PUBLIC;
GRANT USAGE ON SCHEMA pharos TO pharos;
GRANT EXECUTE ON FUNCTION pharos.kept_folders() TO pharos;
