package bgp

import (
	"cmp"
	"fmt"
	"net/netip"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// sessionAlarmAfter is the time after which a BGP or BFD session that is down is an alarm.
// A BGP session that stays up for less time is flapping.
const sessionAlarmAfter = 30 * time.Second

// Sites locates the node and the routers.
type Sites struct {
	Own     policy.SiteID
	Routers map[netip.Addr][]policy.SiteID // the sites whose nodes are neighbors of a router
}

// LeftoverAlarm returns the alarm of a VIP that RemoveAddresses could not remove.
func LeftoverAlarm(vip netip.Addr) policy.AlarmStatus {
	return policy.AlarmStatus{
		Code: policy.AlarmVIPNotAnnounced, Severity: policy.Warning, Cause: "vip/" + vip.String(),
		Title:  "the VIP " + vip.String() + " is no longer announced, but still on this host",
		Effect: "programs on this host can't reach it at other nodes",
		Remedy: fmt.Sprintf("run as root on that host: ip address del %s/%d dev %s", vip, vip.BitLen(), device),
	}
}

// sessionAlarm returns the alarm of a session that is down or flapping.
func sessionAlarm(p PeerStatus, state string, sites Sites) policy.AlarmStatus {
	return policy.AlarmStatus{
		Code: policy.AlarmBGPSessionDown, Cause: "bgp/" + p.Address.String(), Since: cmp.Or(p.FlappingSince, p.Since),
		DependsOn: append([]policy.SiteID{sites.Own}, sites.Routers[p.Address]...),
		Title:     fmt.Sprintf("the BGP session with %s %s", p.Address, state),
		Reason:    p.LastError,
		Effect:    "if the router's other nodes stop or fail, its clients can lose services that appear up",
	}
}

// Alarms returns the alarms of sessions and VIPs. reasons has the cause of the low preference of
// each VIP; a low preference without a cause is intended.
func Alarms(s Status, reasons map[netip.Addr]string, sites Sites, now time.Time) []policy.AlarmStatus {
	var list []policy.AlarmStatus
	add := func(a policy.AlarmStatus) {
		a.Severity, a.Command = policy.Warning, "pharos bgp"
		list = append(list, a)
	}
	for _, p := range s.Peers {
		peer, lasts := p.Address.String(), now.Sub(p.Since) >= sessionAlarmAfter
		flaps := !p.FlappingSince.IsZero()
		switch {
		case lasts && !p.Up:
			add(sessionAlarm(p, "is down", sites))
		case flaps:
			add(sessionAlarm(p, "is flapping", sites))
		case lasts && p.BFD != "" && p.BFD != "up" && p.BFDError == "":
			add(policy.AlarmStatus{
				Code: policy.AlarmBFDDown, Cause: "bfd/" + peer, Since: p.Since,
				Title:  "no BFD with " + peer,
				Effect: "the router notices a dead node only after the hold time",
				Remedy: "check BFD on the router, the firewall, and that both sides agree on multihop; or set bfd: off",
			})
		}
		if (lasts || flaps) && p.BFDError != "" { // also without a session: some routers require BFD first
			add(policy.AlarmStatus{
				Code: policy.AlarmBFDDown, Cause: "bfd/" + peer, Since: p.Since,
				Title: "no BFD with " + peer, Reason: "this node can't use the port of BFD", Error: p.BFDError,
				Remedy: "turn off the BFD of other programs on this host, or set bfd: off",
			})
		}
		if p.RoutesReceived > maxReceived {
			add(policy.AlarmStatus{
				Code: policy.AlarmTooManyRoutes, Cause: "bgp-routes/" + peer,
				Title:  fmt.Sprintf("the router %s sends %d routes, which take memory", peer, p.RoutesReceived),
				Remedy: "configure it to send none",
			})
		}
	}
	for _, v := range s.VIPs {
		vip := v.Address.String()
		switch {
		case v.Error != "":
			add(policy.AlarmStatus{
				Code: policy.AlarmVIPNotAnnounced, Cause: "vip/" + vip, Since: v.Since,
				Title: "the VIP " + vip + " is not announced", Reason: v.Error,
			})
		case v.State == policy.RouteLowPreference && !v.Leaving && reasons[v.Address] != "":
			add(policy.AlarmStatus{
				Code: policy.AlarmVIPLowPreference, Cause: "vip/" + vip, Since: v.Since, DependsOn: []policy.SiteID{sites.Own},
				Title:  "the VIP " + vip + " has low preference here",
				Reason: reasons[v.Address],
			})
		}
	}
	return list
}
