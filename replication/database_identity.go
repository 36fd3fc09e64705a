package replication

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/database"
)

// replaces reports whether a base backup is of another server than the latest good one.
func (m databaseMethod) replaces(base *dblog.BaseBackup, h backup.History, s State) bool {
	good := h.LatestGood()
	if m.db.Engine == database.PostgreSQL {
		now := dblog.Base{Position: base.Position}
		sameSystem := func(p backup.Point) bool { return !baseOf(p).OtherSystem(now) }
		restored := !s.Restored.IsZero() && slices.ContainsFunc(h.Good, sameSystem) // maybe from before an upgrade
		return !sameSystem(good) && !restored || now.FarBehind(baseOf(good))
	}
	// The members of MariaDB share no identity, so several facts stand in for it.
	installed := setUpOf(base.Server)
	continuesLog := !s.Base.IsZero() && s.Suspect == nil
	known := slices.ContainsFunc(h.Good, func(p backup.Point) bool { return setUpOf(p.Server).Equal(installed) })
	switch {
	case good.Server == "": // there is no good backup, or it is from before 0.2.0 and names no server
		return false
	case continuesLog: // an upgrade changes the time of the setup
		return false
	case base.Origin.Transactions < good.Transactions/2 && !base.Origin.Restored: // no lag explains that, whatever its setup is
		return true
	case base.Server == good.Server:
		return false
	case ofOtherServer(h.Last): // this member may have been rebuilt from that server
		return true
	case known, base.Origin.Restored:
		return false
	case base.Origin.Replicated: // of the former server, unless it is new and lacks transactions of the backup
		return installed.After(good.Start()) && base.Origin.Transactions < good.Transactions
	}
	return true
}

// setUpOf returns the time in a backup.Point.Server of MariaDB, which follows the name of the member.
func setUpOf(server string) time.Time {
	seconds, _ := strconv.ParseInt(server[strings.LastIndex(server, " ")+1:], 10, 64) // 0 if it is not known
	return time.Unix(seconds, 0)
}

// ofOtherServer reports whether a base backup must not be the latest state until an operator accepts its server.
func ofOtherServer(p backup.Point) bool { return p.Suspect != nil && p.Suspect.Replaced }
