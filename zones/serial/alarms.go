package serial

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Times for which a secondary may be out of sync without an alarm.
const (
	alarmAfter    = 5 * time.Minute
	outdatedAfter = time.Minute      // if it has former addresses; BIND can need 15 s after the loss of a node
	criticalAfter = 10 * time.Second // if this node may not replace those
)

// Alarms returns one alarm for each overdue secondary, however many zones it has. Only the writer of a
// zone reports it, or every node while there is no writer.
func Alarms(zones []Status, self policy.NodeID, now time.Time) (list []policy.AlarmStatus) {
	zones = slices.DeleteFunc(slices.Clone(zones), func(z Status) bool { return z.Writer != self && z.Writer != "" })
	for _, s := range Servers(zones) {
		if !s.Overdue(now) {
			continue
		}
		zone := strings.TrimSuffix(s.Zone, ".")
		a := policy.AlarmStatus{
			Code: policy.AlarmSecondaryBehind, Severity: policy.Warning, Cause: "secondary/" + s.Address(), Since: s.Since, Shared: true,
			Title:   fmt.Sprintf("secondary %s is not in sync", s.Address()),
			Reason:  fmt.Sprintf("%s is %s at %s", zone, s.State, s.Name) + words.Prefix(": ", s.Reason),
			Remedy:  s.Advice,
			Command: "pharos zone status " + zone,
		}
		if s.RejectsNotify {
			a.Title = fmt.Sprintf("secondary %s rejects NOTIFY", s.Address())
			a.Reason, a.Effect = fmt.Sprintf("it accepts that of %s from no node", zone), "a failover reaches it only with its next refresh"
		}
		if s.Remedy != "" || s.Outdated {
			a.Severity, a.Command = policy.Critical, cmp.Or(s.Remedy, a.Command)
			a.Title = fmt.Sprintf("secondary %s may send clients to a site that is down", s.Address())
		}
		if s.State == Unknown {
			a.Reason, a.Error = fmt.Sprintf("the serial of %s at %s is unknown", zone, s.Name), s.Reason
		}
		if more := s.Zones - s.InSync - 1; more > 0 {
			a.Detail = "likewise " + words.Count(more, "more zone")
		}
		list = append(list, a)
	}
	return list
}
