package database

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// limitNames are the settings that must be at least as high on a replica of PostgreSQL as on its primary. Otherwise, a
// replica does not start. One that runs pauses its replay, and shuts down when that pause ends, as in a promotion.
var limitNames = [...]string{"max_connections", "max_worker_processes", "max_wal_senders", "max_prepared_transactions", "max_locks_per_transaction"}

// Limits has the values of limitNames. It is zero if they are unknown, or the engine has none.
type Limits [len(limitNames)]int

// pgLimits selects Limits.
const pgLimits = `concat_ws(' ', current_setting('max_connections'), current_setting('max_worker_processes'), current_setting('max_wal_senders'),
  current_setting('max_prepared_transactions'), current_setting('max_locks_per_transaction'))`

// parseLimits returns the result of pgLimits.
func parseLimits(text string) (l Limits, err error) {
	values := strings.Fields(text)
	if len(values) != len(l) {
		return Limits{}, fmt.Errorf("found the limits %.80q, expected %d numbers", text, len(l))
	}
	for i, v := range values {
		l[i], err = strconv.Atoi(v)
		if err != nil {
			return Limits{}, err
		}
	}
	return l, nil
}

// Below returns the reason why a server with these limits can't replay the log of the member at a site, nil if it can.
func (l Limits) Below(other Limits, site policy.SiteID) *words.Obstacle {
	if l == (Limits{}) {
		return nil
	}
	var causes, settings []string
	for i, name := range limitNames {
		if l[i] < other[i] {
			causes = append(causes, fmt.Sprintf("%s is %d, but %d at %s", name, l[i], other[i], site))
			settings = append(settings, fmt.Sprintf("%s = %d", name, other[i]))
		}
	}
	if len(causes) == 0 {
		return nil
	}
	cause := fmt.Sprintf("%s, so it can't replay the log of %s", strings.Join(causes, ", and "), site)
	return new(words.NewObstacle(cause, "set "+words.And(settings)+" in its configuration, and restart it"))
}

// pgLimitTooLow is true if a replica has paused at a record with higher limits than its own. It needs no primary.
//
// No function returns those limits. But only that pause is inside of a record, and that record has already
// moved the minimum recovery point to its end.
const pgLimitTooLow = `CASE WHEN NOT pg_is_in_recovery() THEN false WHEN pg_get_wal_replay_pause_state() <> 'paused' THEN false
  ELSE (SELECT min_recovery_end_lsn FROM pg_control_recovery()) > pg_last_wal_replay_lsn() END`

// These texts describe pgLimitTooLow. They are also literals of SQL.
const (
	limitTooLow = "replay is paused, because a limit such as max_connections is lower than on the primary"
	raiseLimit  = "raise the setting that its log names, and restart it. Resuming or promoting it would shut it down"
)

// Resume tells an operator how to make a stopped replica continue.
func (e Engine) Resume(replica State) string {
	if replica.LimitTooLow {
		return raiseLimit
	}
	return e.resumeAdvice
}
