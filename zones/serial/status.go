package serial

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/zones"
)

// Status is the state of a zone with secondaries, as one node sees it.
type Status struct {
	Zone        string            `json:"zone"`
	Serial      uint32            `json:"serial" doc:"of the newest version; 0 before the first"`
	Writer      policy.NodeID     `json:"writer,omitzero" doc:"the node that writes the versions; absent if no node can"`
	Nodes       []policy.NodeID   `json:"nodes" doc:"the reachable nodes that transfer the newest version"`
	Secondaries []SecondaryStatus `json:"secondaries"`
}

// State compares the serial of a secondary with the newest version.
type State string

// The states of a secondary.
const (
	InSync  State = "in sync"
	Behind  State = "behind"
	Ahead   State = "ahead"
	Unknown State = "unknown" // the last query for its serial has failed, or there was none
)

// SecondaryStatus is the result of the last query for the serial of a secondary.
type SecondaryStatus struct {
	Secondary
	State   State     `json:"state" enum:"in sync,behind,ahead,unknown"`
	Serial  uint32    `json:"serial,omitzero"`
	Since   time.Time `json:"since,omitzero" doc:"time since which it is not in sync"`
	Checked time.Time `json:"checked,omitzero" doc:"time of the last query"`
	Reason  string    `json:"reason,omitzero" doc:"why it is not in sync, if that is known"`
	Advice  string    `json:"advice,omitzero" doc:"next step"`
	// Outdated and RejectsNotify tell that a failover has not reached the secondary, or would not.
	Outdated      bool `json:"outdated,omitzero" doc:"its version is from before the last change of a steered address"`
	RejectsNotify bool `json:"rejects_notify,omitzero" doc:"it answers queries, but accepts NOTIFY from no node"`
	// Remedy is only set while the secondary may have the address of a site that is down.
	Remedy string `json:"remedy,omitzero" doc:"the command that lets this node replace the addresses of the secondary, if it lacks quorum for that"`
}

// Address returns the address of the server, with its port unless that is 53.
func (s Secondary) Address() string {
	if s.Server.Port() == 53 {
		return s.Server.Addr().String()
	}
	return s.Server.String()
}

// Text returns the state with its duration and reason: "behind for 6m: it answers SERVFAIL".
func (s SecondaryStatus) Text(now time.Time) string {
	if s.RejectsNotify && s.State == InSync {
		return string(s.State) + ", but it rejects NOTIFY"
	}
	if s.Since.IsZero() {
		return string(s.State)
	}
	return fmt.Sprintf("%s for %s%s", s.State, words.Age(now.Sub(s.Since)), words.Prefix(": ", s.Reason))
}

// Healthy reports whether the secondary is in sync, and would follow a failover.
func (s SecondaryStatus) Healthy() bool { return s.State == InSync && !s.RejectsNotify }

// Overdue reports whether the secondary needs an alarm. That takes less time if it has former addresses.
func (s SecondaryStatus) Overdue(now time.Time) bool {
	limit := alarmAfter
	switch {
	case s.RejectsNotify:
		return true
	case s.Remedy != "":
		limit = criticalAfter
	case s.Outdated:
		limit = outdatedAfter
	}
	return !s.Since.IsZero() && now.Sub(s.Since) >= limit
}

// status returns the state of the zone after the last step.
func (z *Zone) status(c Cluster) Status {
	s := Status{Zone: z.name, Serial: z.newest.Serial(), Writer: c.Writer(z.name), Nodes: []policy.NodeID{}}
	for _, node := range c.Nodes {
		if s.Serial != 0 && c.Reports[node].Zones[z.name] == s.Serial {
			s.Nodes = append(s.Nodes, node)
		}
	}
	s.Secondaries = words.Each(z.secondaries, func(sec *secondary) SecondaryStatus {
		st := sec.status(z.newest)
		st.Outdated = st.State == Behind && z.moved != 0 && zones.HigherSerial(z.moved, st.Serial)
		return z.withQuorum(c, st)
	})
	return s
}

// withQuorum corrects the state of a secondary that needs a version which this node may not write.
func (z *Zone) withQuorum(c Cluster, st SecondaryStatus) SecondaryStatus {
	switch {
	case z.frozen && st.State == Ahead:
	case !z.withheld.IsZero() && st.State == InSync:
		st.State, st.Since = Behind, z.withheld
	default:
		return st
	}
	command := "pharos site lost " + strings.Join(words.Each(c.Unreachable, func(s policy.SiteID) string { return string(s) }), " ")
	st.Reason = "this node has no quorum, and gives it no new version"
	st.Advice = fmt.Sprintf("restore the links to %s. If no node runs there, declare the loss: %s --reason REASON", words.And(c.Unreachable), command)
	if z.answers != 0 && (st.State == Ahead || z.answers != z.newest.Answers) {
		st.Remedy = command + " --reason outage --dry-run"
	}
	return st
}

func (s *secondary) status(newest Version) SecondaryStatus {
	st := SecondaryStatus{Secondary: s.Secondary, State: Unknown, Serial: s.serial, Since: s.behind, Checked: s.checked}
	switch {
	case s.has(newest):
		st.State, st.Since = InSync, time.Time{}
	case s.err != nil:
		st.Reason, st.Advice = s.err.Error(), fmt.Sprintf("check that %s is running, is reachable from the nodes, and has the zone", s.Address())
	case !s.known || newest.Number == 0:
	case s.isAhead(newest):
		st.State, st.Advice = Ahead, fmt.Sprintf("check that %s has no other primary, and does not change the serial itself", s.Address())
	default:
		st.State, st.Advice = Behind, fmt.Sprintf("check that %s accepts NOTIFY from the nodes, and can reach them over TCP", s.Address())
	}
	return st
}

// worseThan reports whether s, which is not healthy, is more urgent than another state.
func (s SecondaryStatus) worseThan(other SecondaryStatus) bool {
	if (s.Remedy == "") != (other.Remedy == "") {
		return s.Remedy != ""
	}
	if s.Outdated != other.Outdated {
		return s.Outdated
	}
	if s.RejectsNotify != other.RejectsNotify { // it has an alarm at once, and each other zone will be affected
		return s.RejectsNotify
	}
	return other.Since.IsZero() || s.Since.Before(other.Since)
}

// Server is a secondary with all its zones.
type Server struct {
	Zone            string // the most urgent zone that is not healthy, or the first zone
	SecondaryStatus        // for that zone
	Zones, InSync   int
}

// Servers groups the states of zones by their secondaries, which are sorted.
func Servers(all []Status) []Server {
	var list []Server
	index := map[netip.AddrPort]int{}
	for _, z := range all {
		for _, s := range z.Secondaries {
			i, listed := index[s.Server]
			if !listed {
				i, index[s.Server] = len(list), len(list)
				list = append(list, Server{Zone: z.Zone, SecondaryStatus: s})
			}
			server := &list[i]
			server.Zones++
			if s.State == InSync {
				server.InSync++
			}
			if !s.Healthy() && s.worseThan(server.SecondaryStatus) {
				server.Zone, server.SecondaryStatus = z.Zone, s
			}
		}
	}
	slices.SortFunc(list, func(a, b Server) int { return cmp.Or(cmp.Compare(a.Name, b.Name), a.Server.Compare(b.Server)) })
	return list
}
