-- The account compare reads all rows, to compare replicas. Run this on the primary, or let 'pharos databases setup' do it.
-- Without BYPASSRLS, tables with row-level security can't be compared.
CREATE ROLE pharos_compare LOGIN BYPASSRLS PASSWORD 'change-me';
GRANT pg_read_all_data, pg_read_all_stats TO pharos_compare;
