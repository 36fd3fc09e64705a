package summary

import (
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// MoveText describes a failover or return of services that left the same sites for the same other ones:
// "shop failed over from city-a to city-b: 503 from 10.1.8.10:443".
func MoveText(services []policy.ServiceStatus) string {
	first := services[0]
	subject := string(first.Service)
	if len(services) > 1 {
		subject = fmt.Sprintf("%d services", len(services))
	}
	from := slices.DeleteFunc(slices.Clone(first.From), func(s policy.SiteID) bool { return slices.Contains(first.To, s) })
	to := slices.DeleteFunc(slices.Clone(first.To), func(s policy.SiteID) bool { return slices.Contains(first.From, s) })
	var text string
	switch {
	case first.Reason == policy.MoveReturn && len(from) == 0:
		text = fmt.Sprintf("%s returned to %s", subject, words.And(to))
	case first.Reason == policy.MoveReturn:
		text = fmt.Sprintf("%s returned from %s to %s", subject, words.And(from), words.And(to))
	case len(from) == 0: // an address of the same site replaces another
		text = fmt.Sprintf("%s changed its endpoint in %s", subject, words.And(first.To))
	case len(to) == 0:
		text = fmt.Sprintf("%s left %s and is answered from %s", subject, words.And(from), words.And(first.To))
	default:
		text = fmt.Sprintf("%s failed over from %s to %s", subject, words.And(from), words.And(to))
	}
	if first.Evidence != "" {
		text += ": " + first.Evidence
	}
	if len(services) > 1 {
		var names []string
		for _, s := range services {
			names = append(names, string(s.Service))
		}
		text += " (" + shorten(names) + ")"
	}
	return text
}

// ResolvedText describes the end of an outage: "shop is no longer down".
func ResolvedText(services []string) string {
	return fmt.Sprintf("%s %s no longer down", shorten(services), words.Plural(len(services), "is", "are"))
}
