-- The account backup copies the data and the log. Run this on the primary, or let 'pharos databases setup' do it.
CREATE ROLE pharos_backup REPLICATION LOGIN PASSWORD 'change-me';
