package database

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/go-sql-driver/mysql"
)

// mariaDisconnect ends the sessions of applications, and counts them in the variable disconnected. One
// session waits for the replica on behalf of a whole group of commits. It comes last, because the
// others would get a success when it ends.
const mariaDisconnect = `
  FOR client IN (SELECT id FROM ` + mariaClients + ` ORDER BY state LIKE 'Waiting for semi-sync%') DO
    SET disconnected = disconnected + 1;
    KILL CONNECTION client.id;
  END FOR;`

// A client that connects during a fence could join the group of a session that was ended, which waits for
// no replica. mariaRejection, in front of init_connect, keeps such clients out. mariaAdmit removes it.
const (
	mariaRejection = `'SIGNAL SQLSTATE "08004" /* pharos is fencing this server */;'`
	mariaAdmit     = `
  IF locate(` + mariaRejection + `, @@init_connect) THEN SET GLOBAL init_connect = replace(@@init_connect, ` + mariaRejection + `, ''); END IF;`
)

// mariaFence runs on the server as a whole, so that it completes without its client. SET GLOBAL read_only
// waits for commits, which can wait for a semi-synchronous replica. It gives up after lock_wait_timeout.
// keep_fence makes the fence survive a restart.
const mariaFence = `
BEGIN NOT ATOMIC
  DECLARE disconnected INT DEFAULT 0;
  DECLARE CONTINUE HANDLER FOR 1094 SET disconnected = disconnected - 1; -- the session has just ended
  DECLARE CONTINUE HANDLER FOR 1205 BEGIN END; -- lock_wait_timeout
  IF ` + mariaWaitsForever + ` AND NOT @@read_only THEN SET GLOBAL init_connect = concat(` + mariaRejection + `, @@init_connect); END IF;` +
	mariaDisconnect + `
  SET GLOBAL read_only = 1;` + mariaAdmit + `
  IF @@read_only THEN CALL pharos.keep_fence(TRUE); END IF;
  SELECT disconnected, @@read_only AS fenced;
END`

func (c mariaControl) fence(ctx context.Context) (disconnected int, err error) {
	draining := c.drainCommits(ctx)
	for {
		r, err := one(c.query(ctx, mariaFence))
		if err != nil {
			return disconnected + c.fenceInParts(ctx), cmp.Or(draining, err)
		}
		n, err := strconv.Atoi(r["disconnected"])
		disconnected += n
		if err != nil || r["fenced"] == "1" {
			return disconnected, err
		}
	}
}

// fenceInParts executes the parts of mariaFence one by one, after that has failed: a privilege may be missing, or the
// space for a temporary table. It returns the number of ended sessions. Their errors repeat the first one.
func (c mariaControl) fenceInParts(ctx context.Context) (disconnected int) {
	const closeServer = "SET GLOBAL read_only = 1"
	_, _ = c.query(ctx, closeServer) // first, so that the clients which return can't write
	account, _ := one(c.query(ctx, "SELECT substring_index(user(), '@', 1) AS name"))
	sessions, _ := listSessions(ctx, c)
	for _, id := range sessions.clients(account["name"]) {
		if _, err := c.query(ctx, fmt.Sprint("KILL CONNECTION ", id)); err == nil {
			disconnected++
		}
	}
	for _, statement := range []string{
		closeServer, // it may have waited for those sessions
		"BEGIN NOT ATOMIC IF @@read_only THEN" + mariaAdmit + " END IF; END",
		"BEGIN NOT ATOMIC IF @@read_only THEN CALL pharos.keep_fence(TRUE); END IF; END",
	} {
		_, _ = c.query(ctx, statement)
	}
	return disconnected
}

// drainCommits gives the commits of a pair the time to be confirmed, and blocks further writes meanwhile.
// If they are not, the session that waits for their group has become visible to mariaDisconnect.
func (c mariaControl) drainCommits(ctx context.Context) error {
	r, err := one(c.query(ctx, "SELECT "+mariaWaitsForever+" AS waits"))
	if err != nil || r["waits"] != "1" {
		return err
	}
	_, err = c.query(ctx, "SET STATEMENT max_statement_time = 0.2 FOR SET GLOBAL read_only = 1")
	if e, is := errors.AsType[*mysql.MySQLError](err); is && (e.Number == 1969 || e.Number == 1205) { // either timeout
		return nil
	}
	return err
}
