-- The account compare reads all rows, to compare replicas. Run this on the primary, or let 'pharos databases setup' do it.
CREATE USER pharos_compare IDENTIFIED BY 'change-me';
GRANT SELECT, SLAVE MONITOR, PROCESS ON *.* TO pharos_compare;
