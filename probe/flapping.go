package probe

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// A target flaps once it has recovered in flapRecoveries of its last flapWindow checks, and until
// it has not for flapQuiet checks. An outage is one recovery, however long it lasts.
const (
	flapWindow     = 60
	flapRecoveries = 10
	flapQuiet      = 30
)

// flapDetector finds a target that fails a part of its requests. Its health does not show that:
// a later attempt passes the check, and one success resets the count of failures.
type flapDetector struct {
	mu         sync.Mutex
	recoveries uint64    // a bit for each check, the newest in bit 0: it succeeded after a failure
	failure    string    // reason of the last failure; "" after a success
	since      time.Time // zero unless the target flaps
	reason     string    // of the failure that started the flapping, so that the alarm stays the same
}

// noteFailure records a failed attempt of a check that a later attempt decides.
func (d *flapDetector) noteFailure(reason string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.failure = reason
}

// noteCheck records the result of a check.
func (d *flapDetector) noteCheck(o policy.Observation) {
	d.mu.Lock()
	defer d.mu.Unlock()
	before := d.failure
	d.recoveries = newest(d.recoveries<<1, flapWindow)
	d.failure = ""
	if o.Outcome != policy.Success {
		d.failure = o.Reason
	} else if before != "" {
		d.recoveries |= 1
	}
	flaps := !d.since.IsZero()
	switch {
	case !flaps && bits.OnesCount64(d.recoveries) >= flapRecoveries:
		d.since, d.reason = o.At, before
	case flaps && newest(d.recoveries, flapQuiet) == 0:
		d.since, d.recoveries = time.Time{}, 0 // the older recoveries must not start it again
	}
}

// newest returns the bits of the last n checks.
func newest(checks uint64, n int) uint64 { return checks & (1<<n - 1) }

func (d *flapDetector) state() (since time.Time, reason string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.since, d.reason
}

// Flapping is a target whose checks fail and recover again and again.
type Flapping struct {
	Site    policy.SiteID
	Address string // or host
	Since   time.Time
	Reason  string // of one failure
}

// Flapping returns the configured targets that flap, the earliest first.
func (p *Prober) Flapping(configured map[policy.TargetID]policy.Target) (list []Flapping) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, t := range p.targets {
		of, known := configured[configuredID(id)]
		since, reason := t.flaps.state()
		if known && !since.IsZero() {
			list = append(list, Flapping{of.Site, of.Address, since, reason})
		}
	}
	slices.SortFunc(list, func(a, b Flapping) int { return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Reason, b.Reason)) })
	return list
}

// FlappingAlarms returns one alarm for each site, because its targets often share the cause.
func FlappingAlarms(list []Flapping) (alarms []policy.AlarmStatus) {
	bySite := map[policy.SiteID][]Flapping{}
	for _, f := range list {
		bySite[f.Site] = append(bySite[f.Site], f)
	}
	for site, targets := range bySite {
		addresses := words.Unique(words.Each(targets, func(f Flapping) string { return f.Address }))
		alarms = append(alarms, policy.AlarmStatus{
			Code: policy.AlarmChecksFlapping, Severity: policy.Warning, Cause: "flapping/" + string(site),
			Shared: true, Since: targets[0].Since, DependsOn: []policy.SiteID{site},
			Title:  fmt.Sprintf("some requests to %s at %s fail or are slow", words.Some(addresses), site),
			Reason: targets[0].Reason,
			Effect: "only failures in a row cause a failover",
			Remedy: "look for a failed server behind that address, an overload or packet loss, and drain the endpoint if clients are affected. " +
				"If slow responses are normal there, raise the timeout of the check",
		})
	}
	slices.SortFunc(alarms, func(a, b policy.AlarmStatus) int { return cmp.Compare(a.Cause, b.Cause) })
	return alarms
}
