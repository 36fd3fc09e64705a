package decide

import (
	"fmt"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// maxNamedKeys limits the keys in the text of an order. The audit truncates long texts, which would
// remove the destination.
const maxNamedKeys = 10

// OrderText returns an order as audit records show it: "site lost city-a, city-b" or "override set
// www.shop.example. site remote ttl 30s". The order can have several entries.
func OrderText(list []policy.Entry) string {
	if len(list) == 0 {
		return ""
	}
	e := list[0]
	keys := make([]string, min(len(list), maxNamedKeys))
	for i := range keys {
		keys[i] = list[i].Key
	}
	text := verb(e) + " " + orderKey(e.Kind, strings.Join(keys, ", "))
	if more := len(list) - len(keys); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	switch e.Kind {
	case policy.KindOverride:
		if v, ok := decodeValue[policy.Override](e); ok && !e.Deleted {
			text += overrideText(v)
		}
	case policy.KindActiveMetro:
		m, _ := decodeValue[policy.ActiveMetro](e)
		text += " to " + string(m.Metro)
	case policy.KindReturn:
		if r, ok := decodeValue[policy.ReturnOrder](e); ok && r.To != "" {
			text += " to " + string(r.To)
		}
	case policy.KindRejoin:
		text += " alone"
	}
	if !e.Expires.IsZero() && !e.Deleted {
		text += " for " + words.Exact(e.Expires.Sub(e.Stamp.Time()).Round(time.Second))
	}
	return text
}

// verb returns the action of an order.
func verb(e policy.Entry) string {
	if e.Kind == policy.KindGate {
		if g, _ := decodeValue[policy.Gate](e); g.Open {
			return "gate open"
		}
		return "gate close"
	}
	words, ok := verbs[e.Kind]
	switch {
	case !ok:
		return string(e.Kind)
	case e.Deleted:
		return words[1]
	}
	return words[0]
}

// verbs has the actions that give and end an order.
var verbs = map[policy.Kind][2]string{
	policy.KindOverride:    {"override set", "override clear"},
	policy.KindDrain:       {"drain", "undrain"},
	policy.KindSiteLost:    {"site lost", "site readmit"},
	policy.KindActiveMetro: {"failover", "failover"},
	policy.KindReturn:      {"return", "return"},
	policy.KindAck:         {"alarm ack", "alarm ack clear"},
	policy.KindRejoin:      {"cluster rejoin", "cluster rejoin"},
	policy.KindBlock:       {"cluster block", "cluster unblock"},
}

// orderKey returns the object of an order.
func orderKey(kind policy.Kind, key string) string {
	switch kind {
	case policy.KindOverride:
		scope, rest, _ := strings.Cut(key, "/")
		if scope == "name" {
			return rest
		}
		return strings.TrimSpace(scope + " " + rest)
	}
	return key
}

// overrideText returns the settings of an override, each with a space before it.
func overrideText(v policy.Override) string {
	var b strings.Builder
	if v.Site != "" {
		b.WriteString(" site " + string(v.Site))
	}
	for _, a := range v.Addresses {
		b.WriteString(" " + a.String())
	}
	if v.TTL > 0 {
		b.WriteString(" ttl " + words.Exact(v.TTL))
	}
	if v.KeepOther {
		b.WriteString(" keep-other")
	}
	if v.Unlisted {
		b.WriteString(" unlisted")
	}
	return b.String()
}
