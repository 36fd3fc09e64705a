-- The account monitor only reads. Run this on the primary, or let 'pharos databases setup' do it.
CREATE USER pharos IDENTIFIED BY 'change-me';
GRANT SLAVE MONITOR, PROCESS ON *.* TO pharos;
