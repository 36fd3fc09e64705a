CREATE DATABASE shop;
CREATE TABLE shop.orders (id BIGINT PRIMARY KEY);
CREATE USER shop IDENTIFIED BY 'change-me';
GRANT SELECT, INSERT ON shop.* TO shop;

CREATE USER replicator IDENTIFIED BY 'change-me';
GRANT REPLICATION SLAVE ON *.* TO replicator;

-- docs/databases.md: measures the lag
CREATE USER pharos IDENTIFIED BY 'change-me';
GRANT SLAVE MONITOR, PROCESS ON *.* TO pharos;

-- docs/recovery.md: makes backups
CREATE USER pharos_backup IDENTIFIED BY 'change-me';
GRANT SELECT, RELOAD, LOCK TABLES, SHOW VIEW, TRIGGER, EVENT, BINLOG MONITOR, SLAVE MONITOR, REPLICATION SLAVE ON *.* TO pharos_backup;
