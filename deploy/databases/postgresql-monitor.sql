-- The account monitor only reads. Run this on the primary, or let 'pharos databases setup' do it.
CREATE ROLE pharos LOGIN PASSWORD 'change-me';
GRANT pg_read_all_stats TO pharos;
