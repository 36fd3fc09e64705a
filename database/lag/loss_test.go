package lag

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
)

// Both members of a pair can be lost as primaries, one after the other.
func TestLossEndsWithTheLastPrimary(t *testing.T) {
	at := func(s int64) time.Time { return time.Unix(s, 0) }
	s := Status{Members: []Member{
		{Site: "city-a", Role: database.Primary, Reason: Reason(database.Unreachable), Since: at(100)},
		{Site: "city-b", Role: database.Primary, Reason: Reason(database.Unreachable), Since: at(10)},
		{Site: "remote", Role: database.Replica, Reason: NoPrimary, CompleteTo: at(97)},
	}}
	if loss := s.Loss("remote", at(200)); loss.AtMost != 3*time.Second {
		t.Errorf("found %+v, expected at most 3s", loss)
	}
}

func TestLossOfAWorkingPrimaryNamesUnsafeTables(t *testing.T) {
	now := time.Now()
	s := Status{CrashUnsafe: "MyISAM tables", Members: []Member{{Site: "a", Role: database.Primary}, {Site: "b", Role: database.Replica, CompleteTo: now}}}
	if loss := s.Loss("b", now); loss.CrashUnsafe != s.CrashUnsafe {
		t.Errorf("found %+v, expected the condition of a planned run", loss)
	}
}
