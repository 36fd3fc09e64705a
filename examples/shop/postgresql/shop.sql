CREATE ROLE shop LOGIN PASSWORD 'change-me';
CREATE DATABASE shop OWNER shop;

-- docs/databases.md: measures the lag
CREATE ROLE pharos LOGIN PASSWORD 'change-me';
GRANT pg_read_all_stats TO pharos;

-- docs/recovery.md: makes backups
CREATE ROLE pharos_backup REPLICATION LOGIN PASSWORD 'change-me';

\connect shop
SET ROLE shop;
CREATE TABLE orders (id bigint PRIMARY KEY);
