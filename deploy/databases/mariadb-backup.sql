-- The account backup copies the data and the log. Run this on the primary, or let 'pharos databases setup' do it.
CREATE USER pharos_backup IDENTIFIED BY 'change-me';
GRANT SELECT, RELOAD, LOCK TABLES, SHOW VIEW, TRIGGER, EVENT, BINLOG MONITOR, SLAVE MONITOR, REPLICATION SLAVE ON *.* TO pharos_backup;

-- Only mariadb-backup needs this, on the host of the database.
GRANT PROCESS ON *.* TO pharos_backup;
