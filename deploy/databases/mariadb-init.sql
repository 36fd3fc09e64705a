SET autocommit = 1, tx_read_only = 0, sql_safe_updates = 0, sql_big_selects = 1, max_statement_time = 0, sql_mode = 'STRICT_TRANS_TABLES';
DELIMITER //
BEGIN NOT ATOMIC
  DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN SET sql_log_bin = 0; REPLACE INTO pharos.failed_start VALUES (TRUE); RESIGNAL; END;
  SET @origin = (SELECT coalesce(global_value_path, 'the command line of its last start') FROM information_schema.system_variables WHERE variable_name = 'READ_ONLY' AND global_value = 'ON');
  SET GLOBAL read_only = @@read_only OR EXISTS (SELECT * FROM pharos.fence);
  CALL pharos.keep_role(pharos.pair_role());
END//
DELIMITER ;
SET sql_log_bin = 0;
DELETE FROM pharos.read_only_origin;
INSERT INTO pharos.read_only_origin SELECT @origin FROM DUAL WHERE @origin IS NOT NULL;
DELETE FROM pharos.failed_start;
