package main

import (
	"fmt"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// healthCell returns a health state in its color.
func healthCell(h policy.HealthState) cell {
	switch h {
	case policy.Up:
		return cs(green, h.String())
	case policy.Down:
		return cs(red, h.String())
	default:
		return cs(yellow, h.String())
	}
}

// orderOrigin returns the author, age, remaining time and reason of an order. expires is zero if
// the order has no time limit.
func orderOrigin(author, reason string, given, expires, now time.Time, suspended, expired bool) cell {
	s := fmt.Sprintf("by %s %s", author, ago(now, given))
	switch {
	case expired:
		s += ", expired but still in effect"
	case !expires.IsZero():
		s += ", ends in " + words.Duration(expires.Sub(now))
	}
	if suspended {
		s += ", suspended"
	}
	return c(s + words.Prefix(": ", reason))
}
