package summary

import (
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// MoveTitle names a failover or return of services that left the same sites for the same sites.
func MoveTitle(services []policy.ServiceStatus) string {
	first := services[0]
	subject := string(first.Service)
	if len(services) > 1 {
		subject = fmt.Sprintf("%d services", len(services))
	}
	from := slices.DeleteFunc(slices.Clone(first.From), func(s policy.SiteID) bool { return slices.Contains(first.To, s) })
	to := slices.DeleteFunc(slices.Clone(first.To), func(s policy.SiteID) bool { return slices.Contains(first.From, s) })
	switch {
	case first.Reason == policy.MoveReturn && len(from) == 0:
		return fmt.Sprintf("%s returned to %s", subject, words.And(to))
	case first.Reason == policy.MoveReturn:
		return fmt.Sprintf("%s returned from %s to %s", subject, words.And(from), words.And(to))
	case len(from) == 0: // an address of the same site replaces another
		return fmt.Sprintf("%s changed its endpoint in %s", subject, words.And(first.To))
	case len(to) == 0:
		return fmt.Sprintf("%s left %s and is answered from %s", subject, words.And(from), words.And(first.To))
	default:
		return fmt.Sprintf("%s failed over from %s to %s", subject, words.And(from), words.And(to))
	}
}

// MoveText returns MoveTitle with the evidence and the names of the services:
// "shop failed over from city-a to city-b: 503 from 10.1.8.10:443".
func MoveText(services []policy.ServiceStatus) string {
	text := MoveTitle(services) + words.Prefix(": ", services[0].Evidence)
	if len(services) > 1 {
		text += " (" + shorten(words.Each(services, func(s policy.ServiceStatus) string { return string(s.Service) })) + ")"
	}
	return text
}

// ResolvedText describes the end of an outage: "shop is no longer down".
func ResolvedText(services []string) string {
	return fmt.Sprintf("%s %s no longer down", shorten(services), words.Plural(len(services), "is", "are"))
}
