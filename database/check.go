package database

import (
	"context"
	"slices"

	"github.com/scloudstack/pharos/policy/words"
)

// Check logs in at a member with the account for a purpose. It returns the privileges and the settings that prevent the
// work of that account, and the risks of Review. It changes nothing. The error is of type *Error, or fs.ErrNotExist if this
// host lacks the account.
func Check(ctx context.Context, d Config, m Member, p Purpose) (obstacles, risks []words.Obstacle, err error) {
	switch p {
	case Admin:
		return checkAdmin(ctx, d, m)
	case Backup:
		dsn, err := d.Engine.DSN(m.Backup)
		if err != nil {
			return nil, nil, err
		}
		obstacles, err = d.Engine.protocol.checkBackup(ctx, dsn)
		return obstacles, nil, err
	case Compare:
		obstacles, err = checkCompare(ctx, d, m)
		return obstacles, nil, err
	case Monitor:
		s := NewServer(d.Engine, m.Monitor)
		defer s.Close()
		_, err := s.Read(ctx)
		return nil, nil, err
	}
	return nil, nil, nil // only replicas use that account
}

// checkAdmin returns the obstacles of a plan and, for a member of a pair, those of an automatic failover.
func checkAdmin(ctx context.Context, d Config, m Member) (obstacles, risks []words.Obstacle, err error) {
	c, err := Connect(ctx, d.Engine, m.Admin)
	if err != nil {
		return nil, nil, err
	}
	defer c.Close()
	condition, err := c.Inspect(ctx)
	list := condition.Obstacles
	if err != nil || condition.Role == Unknown {
		return list, nil, err
	}
	if condition.Role == Replica && condition.Writable && d.Engine.WritableReplicas {
		list = append(list, words.NewObstacle("the replica accepts writes of applications", "run SET GLOBAL read_only = 1; CALL pharos.keep_fence(TRUE) there"))
	}
	review, err := c.Review(ctx)
	list = append(list, review.Obstacles...)
	if err == nil && d.Failover != nil && slices.Contains(d.Failover.Pair[:], m.Site) {
		var pair PairState
		pair, _, err = c.Check(ctx) // Pair has only a part of the obstacles
		list = append(list, pair.Obstacles...)
	}
	return distinct(list), review.Risks, err
}

// distinct removes repetitions: plans and pairs have some obstacles in common.
func distinct(list []words.Obstacle) (kept []words.Obstacle) {
	for _, o := range list {
		if !slices.ContainsFunc(kept, func(k words.Obstacle) bool { return k.String() == o.String() }) {
			kept = append(kept, o)
		}
	}
	return kept
}

// Login returns the login of a member for a purpose, or the zero value if it has none.
func (m Member) Login(p Purpose) Login {
	return map[Purpose]Login{Monitor: m.Monitor, Admin: m.Admin, Backup: m.Backup, Compare: m.Compare}[p]
}
