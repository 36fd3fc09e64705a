package database

import (
	"context"

	"github.com/scloudstack/pharos/policy/words"
)

// Retention returns the settings with which the server, as a primary, soon deletes log that a slow or disconnected
// replica still needs. Call it after a Read that has succeeded.
func (s *Server) Retention(ctx context.Context) ([]words.Obstacle, error) {
	return listObstacles(ctx, classified{s.session}, s.engine.protocol.retention)
}

const (
	// pgKeepsNoLog has the columns of pgObstacles. A checkpoint deletes the log, whatever a replica without a slot has received.
	pgKeepsNoLog = `
SELECT 'wal_keep_size is 0, so that one large transaction can cut off a distant replica for good, and pg_rewind may lack parts of the log' AS cause,
  'set it to max_wal_size or more, and reload the server' AS next, false AS vital
WHERE current_setting('wal_keep_size') = '0'`
	// pgRetention accepts the slots of replicas and an archive. Plans need more: their replicas use no slots.
	pgRetention = pgKeepsNoLog + ` AND NOT pg_is_in_recovery() AND current_setting('archive_mode') = 'off'
  AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary AND slot_name NOT LIKE 'pharos%')`

	// mariaRetention finds no default: the server keeps its log forever, or for 10 days in Debian.
	mariaRetention = `
SELECT concat(lower(variable_name), ' is ', variable_value, ', so that a short outage can cut off a replica for good') AS cause,
  concat('set it to ', minimum, ' or more, in the configuration and with SET GLOBAL') AS next
FROM information_schema.global_variables
  JOIN (SELECT 'BINLOG_EXPIRE_LOGS_SECONDS' AS name, 86400 AS minimum UNION SELECT 'MAX_BINLOG_TOTAL_SIZE', 1073741824) l ON name = variable_name
WHERE variable_value + 0 BETWEEN 1 AND minimum - 1`
)
