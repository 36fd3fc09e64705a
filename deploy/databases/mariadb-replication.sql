-- Replicas follow a primary with the account replication. Run this on the primary, or let 'pharos databases setup' do it.
CREATE USER replicator IDENTIFIED BY 'change-me';
GRANT REPLICATION SLAVE ON *.* TO replicator;
