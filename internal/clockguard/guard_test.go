package clockguard

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/policy"
)

const twoYears = 2 * 365 * 24 * time.Hour

// start has a monotonic reading, like all times of a node.
var start = time.Now()

// at returns the reading of a clock that is wrong by off, some time after the start.
func at(passed, off time.Duration) time.Time { return testkit.Jump(start.Add(passed), off) }

func peers(count int) (list []policy.NodeID) {
	for i := range count {
		list = append(list, policy.NodeID(fmt.Sprint("n", i)))
	}
	return list
}

// vote adds the votes of the first peers, whose clocks are ahead of now by the offsets.
func vote(g *Guard, now time.Time, trusted bool, offsets ...time.Duration) {
	for i, node := range peers(len(offsets)) {
		g.AddVote(node, now.Round(0).Add(offsets[i]), trusted, now)
	}
}

func wantDoubt(t *testing.T, g *Guard, now time.Time, want policy.ClockDoubt) {
	t.Helper()
	if got := g.Check(now).Doubt; got != want {
		t.Errorf("%v after the start: found the doubt %q, expected %q", now.Sub(start), got, want)
	}
}

func TestJumpSuspendsForAnHour(t *testing.T) {
	for _, jump := range []time.Duration{twoYears, -twoYears, Tolerance + time.Second} {
		g := New(nil, start, Memory{}, start)
		wantDoubt(t, g, at(time.Second, Tolerance), "")
		wantDoubt(t, g, at(2*time.Second, jump), policy.ClockJumped) // the first reading after the jump
		wantDoubt(t, g, at(5*time.Second, 0), policy.ClockJumped)
		wantDoubt(t, g, at(Hold+4*time.Second, 0), policy.ClockJumped)
		wantDoubt(t, g, at(Hold+5*time.Second, 0), "")
	}
}

func TestSmallStepsAddUpWithinAnHour(t *testing.T) {
	g := New(nil, start, Memory{}, start)
	wantDoubt(t, g, at(2*Hold, 40*time.Second), "")
	wantDoubt(t, g, at(2*Hold+time.Second, 80*time.Second), "")
	wantDoubt(t, g, at(2*Hold+2*time.Second, 120*time.Second), policy.ClockJumped)
}

func TestMostReachableNodesDecide(t *testing.T) {
	const off = Tolerance + time.Second
	for name, test := range map[string]struct {
		offsets []time.Duration
		want    policy.ClockDoubt
	}{
		"a minute is tolerated": {[]time.Duration{Tolerance, -Tolerance}, ""},
		"one of two peers":      {[]time.Duration{0, twoYears}, ""},
		"both peers":            {[]time.Duration{off, -off}, policy.ClockDiffers},
		"the only peer":         {[]time.Duration{off}, policy.ClockDiffers},
		"two against two":       {[]time.Duration{0, off, off}, policy.ClockDiffers},
	} {
		t.Run(name, func(t *testing.T) {
			g := New(peers(4), start, Memory{}, start)
			vote(g, start, true, test.offsets...)
			wantDoubt(t, g, start, test.want)
			wantDoubt(t, g, at(2*Hold, 0), test.want) // isolated since then
			vote(g, at(2*Hold, 0), true, 0)
			wantDoubt(t, g, at(2*Hold, 0), "")
		})
	}
}

func TestRemovedPeerDoesNotCount(t *testing.T) {
	g := New(peers(1), start, Memory{}, start)
	vote(g, start, true, time.Hour)
	if got := g.Offset("n0", start); got != time.Hour {
		t.Errorf("found the offset %v, expected 1h", got)
	}
	g.SetPeers(nil)
	wantDoubt(t, g, start, "")
}

func TestStart(t *testing.T) {
	ago := func(d time.Duration) time.Time { return start.Round(0).Add(-d) }
	for name, test := range map[string]struct {
		peers      int
		lastServed time.Time
		want       policy.ClockDoubt
	}{
		"single, first start":  {0, time.Time{}, ""},
		"single, reboot":       {0, ago(10 * time.Minute), ""},
		"single, clock ahead":  {0, ago(twoYears), policy.ClockJumped},
		"single, clock behind": {0, ago(-2 * time.Minute), policy.ClockJumped},
		"cluster, restart":     {2, ago(20 * time.Second), ""},
		"cluster, first start": {2, time.Time{}, policy.ClockUnconfirmed},
		"cluster, clock ahead": {2, ago(2 * time.Minute), policy.ClockUnconfirmed},
	} {
		t.Run(name, func(t *testing.T) {
			g := New(peers(test.peers), test.lastServed, Memory{}, start)
			wantDoubt(t, g, start, test.want)
			wantDoubt(t, g, at(Hold-time.Second, 0), test.want)
			wantDoubt(t, g, at(Hold, 0), "")
		})
	}
}

// A node on the same host has the same wrong clock, and its vote may be the first.
func TestFirstVoteDoesNotConfirm(t *testing.T) {
	g := New(peers(4), time.Time{}, Memory{}, start)
	vote(g, start, false, 0)
	wantDoubt(t, g, start, policy.ClockUnconfirmed)
	wantDoubt(t, g, at(voteWindow, 0), "")

	g = New(peers(4), time.Time{}, Memory{}, start)
	vote(g, start, false, 0, 0)
	wantDoubt(t, g, start, "")
}

func TestRestartKeepsTheDoubt(t *testing.T) {
	g := New(nil, start, Memory{}, start)
	g.Check(start)
	g.Check(at(time.Second, twoYears))
	restart := at(time.Minute, twoYears)
	g = New(nil, restart.Round(0), g.Memory(), restart)
	if v := g.Check(restart); v.Doubt != policy.ClockJumped || !v.Trusted.Equal(start) {
		t.Errorf("found %+v, expected a jump after %v", v, start)
	}
	wantDoubt(t, g, at(Hold+time.Second, twoYears), "")
}

func TestDate(t *testing.T) {
	for name, test := range map[string]struct {
		jump, want time.Duration
		offsets    []time.Duration // of the peers, from the right time
		trusted    bool
	}{
		"set back":                  {jump: -twoYears},
		"set ahead":                 {jump: twoYears, want: twoYears},
		"peers have the time":       {jump: twoYears, offsets: []time.Duration{0, 0}, trusted: true},
		"a peer lies":               {jump: -twoYears, offsets: []time.Duration{0, twoYears}, trusted: true},
		"the only peer lies":        {offsets: []time.Duration{twoYears}, trusted: true},
		"the peers have jumped too": {offsets: []time.Duration{twoYears, twoYears}},
	} {
		t.Run(name, func(t *testing.T) {
			g := New(peers(len(test.offsets)), start, Memory{}, start)
			g.Check(start)
			vote(g, start, test.trusted, test.offsets...)
			date, trusted := g.Date(at(time.Minute, test.jump))
			if off := date.Round(0).Sub(at(time.Minute, test.want)); trusted || off.Abs() > time.Second {
				t.Errorf("the date is wrong by %v, trusted: %v", off, trusted)
			}
		})
	}
}

func TestAlarms(t *testing.T) {
	g := New(peers(1), time.Time{}, Memory{}, start)
	want := func(now time.Time, text string) {
		t.Helper()
		list := g.Alarms(now)
		if text == "" && len(list) > 0 || text != "" && (len(list) != 1 || !strings.Contains(list[0].Headline(), text)) {
			t.Errorf("found %+v, expected %q", list, text)
		}
	}
	want(start, "")
	now := at(10*time.Minute, 0)
	want(now, "no other node has confirmed the clock")
	vote(g, now, true, time.Hour)
	want(now, "differs by more than a minute")
	want(at(10*time.Minute, time.Hour), "jumped ahead by 1h")
	want(at(10*time.Minute+Hold, time.Hour), "")
}

// The clock of the last peer jumps, and then the peer is lost.
func TestLostPeerThatDoubtedItsClock(t *testing.T) {
	g := New(peers(2), start, Memory{}, start)
	vote(g, start, false, twoYears)
	if list := g.Alarms(at(Hold-time.Second, 0)); len(list) != 1 || !strings.Contains(list[0].Reason, "were reachable last") {
		t.Errorf("found %+v, expected an alarm about lost nodes", list)
	}
	wantDoubt(t, g, at(Hold, 0), "")

	g = New(peers(2), start, Memory{}, start)
	vote(g, start, true, 0, twoYears)
	vote(g, start, false, 0) // it still confirms this clock
	wantDoubt(t, g, at(Hold, 0), "")
}
