package database

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// slowKill is a MariaDB replica whose replay waits for a session. The statement that ends it takes killTime.
type slowKill struct {
	session
	stopping bool // a STOP SLAVE of another session waits too
	broken   bool // the replay does not continue afterwards
	killed   bool
}

func (s *slowKill) query(_ context.Context, text string) ([]row, error) {
	applied := s.killed && !s.broken
	switch {
	case text == mariaReplication && applied:
		return []row{{"Slave_IO_Running": "No", "Gtid_IO_Pos": "0-1-40", "Gtid_Slave_Pos": "0-1-40"}}, nil
	case text == mariaReplication:
		return []row{{"Slave_IO_Running": "No", "Gtid_IO_Pos": "0-1-40", "Gtid_Slave_Pos": "0-1-38"}}, nil
	case applied, text == mariaFinishStop && !s.stopping:
		return []row{{"done": "1", "late": "0"}}, nil
	}
	time.Sleep(100 * time.Millisecond)
	if !s.killed {
		time.Sleep(killTime)
	}
	s.killed = true
	return []row{{"done": "0", "late": "1"}}, nil
}

func TestPromotionOutlastsASlowKill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, replica := range []slowKill{{}, {stopping: true}} {
			if err := (mariaControl{session: &replica}).applyReceived(t.Context()); err != nil {
				t.Errorf("%+v: %v", replica, err)
			}
		}
		err := mariaControl{session: &slowKill{broken: true}}.applyReceived(t.Context())
		if err == nil || !strings.Contains(err.Error(), "up to 0-1-40, but applied them only up to 0-1-38") {
			t.Errorf("found %v, expected the transactions that are not applied", err)
		}
	})
}

// backlog is a MariaDB replica that has not applied all transactions.
type backlog struct {
	session
	applying string // Slave_SQL_Running
}

func (b backlog) query(_ context.Context, text string) ([]row, error) {
	if text == mariaReplication {
		return []row{{"Slave_IO_Running": "No", "Slave_SQL_Running": b.applying, "Gtid_IO_Pos": "0-1-40", "Gtid_Slave_Pos": "0-1-38"}}, nil
	}
	time.Sleep(100 * time.Millisecond)
	return []row{{"done": "1", "late": "1"}}, nil
}

func TestOnlyAStoppedReplayOffersAReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for applying, offers := range map[string]bool{"Yes": false, "No": true} {
			err := mariaControl{session: backlog{applying: applying}}.applyReceived(t.Context())
			if err == nil || strings.Contains(err.Error(), "RESET SLAVE ALL") != offers {
				t.Errorf("Slave_SQL_Running is %s: found %v", applying, err)
			}
		}
	})
}
