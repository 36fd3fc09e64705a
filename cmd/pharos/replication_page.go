package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/store"
)

// replication prints a line for each dataset and target, and with details the objects that need attention.
func (p *page) replication(all []replication.Status, details bool, now time.Time) {
	if len(all) == 0 {
		p.linef("No datasets are configured.")
		return
	}
	t := newTable("", "DATASET", "SOURCE", "TARGET", "STATE", "RPO", "GOAL", "COMPLETE TO", "NEXT RUN", "BACKLOG")
	next := ""
	for _, s := range all {
		goal, complete, due := "-", "-", "-"
		if s.Goal > 0 {
			goal = words.Duration(s.Goal)
		}
		if !s.CompleteTo.IsZero() {
			complete = clockTime(now, s.CompleteTo)
		}
		if !s.Next.IsZero() {
			due = clockTime(now, s.Next)
		}
		state := cs(cmp.Or(conditionStyles[s.Condition], yellow), string(s.Condition))
		t.add(c(s.Dataset), c(cmp.Or(s.Source, "-")), c(s.Target), state, rpo(s, now), c(goal), c(complete), c(due), c(backlog(s)))
		if s.Foreign != nil && s.Service == "" {
			next = s.ReverseCommand()
		}
		if h := s.Versions.Hidden; h != nil {
			next = h.Command("backup list")
			continue
		}
		if s.Lost {
			next = "mount or repair the store, or start again with '" + s.AcceptCommand() + "'"
		} else if s.Suspect != nil && next == "" {
			next = "repair the source, or accept the change with '" + s.AcceptCommand() + "'"
		}
		if s.Condition == replication.Blocked && (s.Untrusted || s.Overwrites+s.Deletes > 0 && next == "") {
			next = s.BlockedCommand()
		}
		if s.Vanished {
			next = "mount or repair the store, or start again with 'pharos replication renew " + s.Dataset + "'"
		}
	}
	p.table(t)
	for _, f := range replication.Followed(all) {
		p.linef("%s follows %s: %s", f.Dataset, f.Service, f.Text(func(t time.Time) string { return clockTime(now, t) }))
	}
	p.recoveryKeys(all)
	for _, s := range all {
		if recent := now.Sub(s.Direction.Since) < 7*24*time.Hour; !details && (recent || s.Missing != nil) {
			for _, text := range s.LateFiles() {
				p.linef("%s", text)
			}
		}
		p.locks(s, now)
		if s.Slot != nil && s.Slot.Unlimited {
			p.linef("Warning: max_slot_wal_keep_size is unlimited on the server of %s, so the log for %s can fill its disk while no node runs. Set it to 20GB, for example.", s.Dataset, s.Target)
		}
	}
	if details {
		for _, s := range all {
			p.replicationDetails(s, now)
		}
	}
	if next != "" {
		p.linef("Next: %s", next)
	}
}

// locks prints how long the recovery points at a target are locked.
func (p *page) locks(s replication.Status, now time.Time) {
	switch until := s.LockedUntil(); {
	case until.After(now):
		mode := "compliance"
		if s.Locks.Governance || s.Lock.Governance {
			mode = "governance"
		}
		p.linef("%s in %s: locked until %s UTC (%s mode)", s.Dataset, s.Target, until.UTC().Format(time.DateTime), mode)
	case s.LockBehind(now):
		p.linef("Warning: the recovery points of %s in %s are not locked.", s.Dataset, s.Target)
	}
	if s.Locks.Error != "" {
		p.linef("Warning: the locks of %s in %s can't be extended: %s", s.Dataset, s.Target, s.Locks.Error)
	}
	if s.Features.DefaultRetention {
		p.linef("Warning: the bucket of %s has a default retention: remove it, and use stores.%[1]s.lock.", s.Target)
	}
}

func (p *page) replicationDetails(s replication.Status, now time.Time) {
	if s.Idle {
		p.linef("\n%s to %s: copied by %s, idle, state of %s", s.Dataset, s.Target, s.Owner, ago(now, s.Read))
	} else if s.Owner != "" {
		p.linef("\n%s to %s: copied by %s, state of %s", s.Dataset, s.Target, s.Owner, ago(now, s.Read))
	}
	if text := s.Features.String(); text != "" {
		p.linef("  %s supports %s", s.Target, text)
	}
	if s.Usage != nil {
		p.bucketUsage(*s.Usage, now)
	}
	if s.Slot != nil {
		p.linef("  the server retains %s of log that is not stored yet, at most %s", words.Bytes(float64(s.Slot.Retained)), words.Bytes(float64(s.Slot.Limit)))
	}
	if s.Skipped > 0 {
		p.linef("  %s skipped, because the previous one was still running", words.Count(s.Skipped, "run"))
	}
	if s.Failed != nil {
		p.linef("  %s failed:", words.Count(s.Failed.Count, "object"))
		var lines []string
		for _, key := range slices.Sorted(maps.Keys(s.Failed.First)) {
			lines = append(lines, fmt.Sprintf("! %s: %s", key, s.Failed.First[key]))
		}
		p.samples(lines, s.Failed.Count)
	}
	if s.Damage != nil {
		p.damage(s)
	}
	if s.Arrived != nil {
		p.linef("  %s arrived late from %s, after the service had left it:", words.Count(s.Arrived.Count, "file"), s.Target)
		p.samples(s.Arrived.First, s.Arrived.Count)
	}
	if s.Missing != nil {
		p.linef("  %s from %s still missing at %s:", words.Count(s.Missing.Count, "file"), s.Target, s.Source)
		p.samples(s.Missing.First, s.Missing.Count)
	}
	if s.Special != nil {
		p.linef("  %s not copied (sockets, pipes and devices):", words.Count(s.Special.Count, "file"))
		p.samples(s.Special.First, s.Special.Count)
	}
	if s.Kept != nil {
		p.linef("  %s only at %s (-), or in another version there (*), from before the first run in this direction:", words.Count(s.Kept.Count, "object"), s.Target)
		p.samples(s.Kept.First, s.Kept.Count)
	}
	if s.Foreign != nil {
		p.linef("  %s created (-) or changed (*) at %s by another program:", words.Count(s.Foreign.Count, "object"), s.Target)
		p.samples(s.Foreign.First, s.Foreign.Count)
	}
	if s.Conflicts != nil {
		p.linef("  %s that lost against the site that serves:", words.Count(s.Conflicts.Count, "version"))
		p.samples(s.Conflicts.First, s.Conflicts.Count)
	}
	if s.Kept != nil || s.Foreign != nil || s.Conflicts != nil {
		p.linef("  They are kept. To give them up for the data of %s: pharos replication run %s --to %s --discard", s.Source, s.Dataset, s.Target)
	}
	if s.Closed != nil {
		p.linef("  %s closed with chmod in %s, but still open in %s:", words.Count(s.Closed.Count, "file"), s.Target, s.Source)
		p.samples(s.Closed.First, s.Closed.Count)
		p.linef("  Repeat the chmod in %s. If the application needs those rights, undo it in %s instead, as --discard would.", s.Source, s.Target)
	}
	if len(s.Pending) > 0 {
		p.linef("  %s pending:", words.Count(s.Overwrites+s.Deletes, "change"))
		p.samples(s.Pending, s.Overwrites+s.Deletes)
	}
}

// damage prints the result of a verification.
func (p *page) damage(s replication.Status) {
	p.linef("  the verification of %s UTC has found damage in %s:", s.Damage.Found.UTC().Format(time.DateTime), s.Target)
	for _, line := range s.Damage.Lines() {
		p.verbatimf("  ! %s", line)
	}
	if !s.Damage.Accepted {
		p.linef("  %s", s.DamageAdvice())
	}
}

// bucketUsage prints the credentials of a node, and its requests to buckets.
func (p *page) bucketUsage(u replication.Usage, now time.Time) {
	for _, c := range u.Credentials {
		expiry := ""
		if !c.Expires.IsZero() {
			expiry = ", valid until " + clockTime(now, c.Expires)
		}
		p.linef("  credentials of %s for %s: %s%s", u.Node, c.Bucket, c.Source, expiry)
		if c.Error != "" {
			p.linef("  the last renewal failed: %s", c.Error)
		}
	}
	traffic := func(period string, t store.Requests) {
		p.linef("  %s: %s writes, %s listings, %s reads; %s sent, %s received", period,
			words.Thousands(t.Writes), words.Thousands(t.Lists), words.Thousands(t.Reads), words.Bytes(float64(t.Sent)), words.Bytes(float64(t.Received)))
	}
	if period := now.Sub(u.Since); period < 24*time.Hour {
		traffic(fmt.Sprintf("%s in %s", u.Node, words.Duration(period)), u.Requests)
		traffic("per day at this rate", u.PerDay(now))
	} else {
		traffic(u.Node+" per day", u.PerDay(now))
	}
}

// samples prints some of a number of objects.
func (p *page) samples(lines []string, number int) {
	for _, line := range lines {
		p.verbatimf("  %s", line)
	}
	if more := number - len(lines); more > 0 {
		p.linef("  and %d more", more)
	}
}

var conditionStyles = map[replication.Condition]style{replication.InSync: green, replication.Blocked: red, replication.Failing: red}

func rpo(s replication.Status, now time.Time) cell {
	age, known := s.RPO(now)
	switch {
	case !known:
		return c("unknown")
	case s.Missed(now):
		return cs(red, words.Duration(age)+"!")
	}
	return c(words.Duration(age))
}

// backlog returns the rest of the current run, or the reason why the last run was not complete.
func backlog(s replication.Status) string {
	switch {
	case s.Condition != replication.Copying:
		return cmp.Or(s.Reason, "-")
	case s.Awaits != "":
		return "waits for " + s.Awaits
	case s.Objects == 0:
		return "comparing"
	case s.Unbounded():
		return s.Text("read")
	}
	return amount(s.Objects, s.Bytes) + s.Pace()
}

// amount returns a number of objects and their size: "1,204 objects, 3.1 GB".
func amount(objects, bytes int64) string {
	noun := words.Plural(int(objects), "object", "objects")
	return fmt.Sprintf("%s %s, %s", words.Thousands(objects), noun, words.Bytes(float64(bytes)))
}
