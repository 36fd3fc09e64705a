-- The account monitor only reads. Run this on the primary, or let 'pharos databases setup' do it.
CREATE USER pharos IDENTIFIED BY 'change-me';
GRANT SLAVE MONITOR, PROCESS ON *.* TO pharos;

-- This function lists the former data that rebuild-mariadb has kept and that still exists.
CREATE DATABASE IF NOT EXISTS pharos;
CREATE OR REPLACE FUNCTION pharos.kept_folders() RETURNS TEXT SQL SECURITY DEFINER READS SQL DATA RETURN (
  SELECT group_concat(line SEPARATOR '\n')
  FROM json_table(concat('[', replace(json_quote(convert(load_file(concat(@@datadir, 'pharos-kept')) USING utf8mb4)), '\\n', '","'), ']'),
    '$[*]' COLUMNS (line TEXT CHARACTER SET utf8mb4 PATH '$')) kept
  WHERE load_file(concat(substring_index(line, '\t', -1), '/pharos-kept')) IS NOT NULL);
GRANT EXECUTE ON FUNCTION pharos.kept_folders TO pharos;
