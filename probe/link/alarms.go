package link

import (
	"fmt"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Measured is a link as a node at one of its ends measures it.
type Measured struct {
	Name string
	Status
	Far          policy.SiteID   // the site at the other end
	FarReachable bool            // the node reaches a node of that site
	UpFrom       []policy.SiteID // other sites that reach both ends
}

// reportedAfter is the time after the expiry of the votes by which an outage has been notified, as that of the link or
// of a site. The packets that it has lost are then no further problem.
const reportedAfter = 5 * time.Second

// Alarms returns the alarms of links. A failed link is worse than a degraded link, and even worse
// if a site is unreachable because of it. If no site reaches the far end, that site has failed,
// which is another alarm. The nodes need voteTTL to agree on that.
func Alarms(links []Measured, voteTTL time.Duration, now time.Time) []policy.AlarmStatus {
	var list []policy.AlarmStatus
	for _, l := range links {
		a := policy.AlarmStatus{Severity: policy.Warning, Cause: "link/" + l.Name, Shared: true, Since: l.Since, Command: "pharos links " + l.Name}
		down := l.State == Down && now.Sub(l.Since) >= voteTTL+time.Second
		switch {
		case l.State == Degraded && l.Outage < voteTTL+reportedAfter:
			a.Code, a.Title, a.Reason = policy.AlarmLinkDegraded, "link "+l.Name+" is degraded", l.Reason
		case down && l.FarReachable:
			a.Code, a.Stage = policy.AlarmLinkFiltered, 1
			a.Title = fmt.Sprintf("link %s: no reply to STAMP packets from %s", l.Name, l.Far)
			a.Remedy = "its nodes are reachable: check that the firewalls allow the UDP port cluster.stamp_port"
		case down && len(l.UpFrom) > 0:
			a.Code, a.Stage, a.Site = policy.AlarmLinkDown, 2, l.Far
			a.Title = "link " + l.Name + " is down"
			a.Reason = fmt.Sprintf("%s is up, reachable from %s", l.Far, l.UpFrom[0])
		default:
			continue
		}
		if a.Code != policy.AlarmLinkDown { // that alarm has proof that the far site is up
			a.DependsOn = []policy.SiteID{l.Far}
		}
		list = append(list, a)
	}
	return list
}
