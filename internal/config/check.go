package config

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe"
)

const (
	defaultFall           = 3
	defaultRise           = 10
	longestDefaultTimeout = 2 * time.Second // upper limit for the default of half the interval
)

var checkKinds = []string{"http", "tcp", "icmp", "dns", "exec"}

// check has the settings of a health check, which is then applied to one or more addresses.
type check struct {
	probe.Check
	at                        *yamlNode
	interval, timeout, jitter time.Duration
	attempts, fall, rise      int
	validated                 bool // true once probe has validated the settings
	filesValidated            bool // true once probe has read the files
}

// check reads the health check of a service. It returns nil if there was an error.
func (r *settingsReader) check(n *yamlNode) *check {
	c := newCheck(n)
	return r.readCheck(c, r.checkKindKeys(c))
}

func newCheck(n *yamlNode) *check {
	return &check{at: n, interval: probe.DefaultInterval, attempts: probe.DefaultAttempts, fall: defaultFall, rise: defaultRise}
}

// siteCheck reads a requirement of a site: {icmp: 192.0.2.1}, {tcp: "192.0.2.1:443"}, or any check
// with the key address.
func (r *settingsReader) siteCheck(n *yamlNode) (*check, netip.Addr) {
	var address, short netip.Addr
	c := newCheck(n)
	kinds := r.checkKindKeys(c)
	for i, full := range kinds {
		kinds[i].read = func(v *yamlNode) {
			switch {
			case v.kind != mapping && full.name == "icmp":
				c.ICMP = &probe.ICMP{}
				r.address(&short)(v)
			case v.kind != mapping && full.name == "tcp":
				var ap netip.AddrPort
				r.addrPort(&ap, 0)(v)
				c.TCP = &probe.TCP{Port: ap.Port()}
				short = ap.Addr()
			default:
				full.read(v)
			}
		}
	}
	kinds = append(kinds, optional("address", r.address(&address)))
	before := len(r.errors)
	c = r.readCheck(c, kinds)
	switch {
	case c == nil || len(r.errors) > before:
		return nil, address
	case short.IsValid() && n.has("address"):
		r.errorf(n.get("address"), "is already set by the check: %s", short)
	case short.IsValid():
		return c, short
	case !address.IsValid():
		r.errorf(n, `"address" is missing: which address should be checked?`)
	}
	return c, address
}

// readCheck reads the keys of a check. It returns nil if there was an error.
func (r *settingsReader) readCheck(c *check, kinds []key) *check {
	var timeout, jitter time.Duration
	before := len(r.errors)
	keys := append(kinds,
		optional("interval", r.duration(&c.interval, 100*time.Millisecond, time.Hour)),
		optional("timeout", r.duration(&timeout, 10*time.Millisecond, time.Minute)),
		optional("jitter", r.jitter(&jitter, c)),
		optional("attempts", r.integer(&c.attempts, 1, probe.DefaultAttempts)),
		optional("fall", r.integer(&c.fall, 1, 100)),
		optional("rise", r.integer(&c.rise, 1, 1000)),
	)
	if !r.object(c.at, "check", keys...) {
		return nil
	}
	var given []string
	for _, k := range checkKinds {
		if c.at.has(k) {
			given = append(given, k)
		}
	}
	names := words.Each(keys, func(k key) string { return k.name })
	switch {
	case len(given) == 0 && slices.ContainsFunc(checkKinds, func(k string) bool { return misspelled(c.at, k, names) }):
	case len(given) == 0:
		r.errorf(c.at, "is incomplete: expected one of %s", orList(checkKinds))
	case len(given) > 1:
		r.errorf(c.at, "found %s, expected exactly one of %s", words.And(given), orList(checkKinds))
	}
	r.setTimes(c, timeout, jitter)
	if c.Kind() == "" || len(given) != 1 || len(r.errors) > before {
		return nil
	}
	r.checks = append(r.checks, c)
	return c
}

// setTimes sets and validates the timeout and jitter of a check. A timeout of 0 means that the file
// has none. Values from the section defaults are ignored if they don't fit the service's own times.
func (r *settingsReader) setTimes(c *check, timeout, jitter time.Duration) {
	if timeout > c.interval && c.at.inherits("timeout") && c.at.sets("interval") {
		timeout = 0
	}
	c.timeout = cmp.Or(timeout, min(c.interval/2, longestDefaultTimeout))
	c.jitter = jitter
	ownTimes := c.at.sets("interval") || c.at.sets("timeout")
	if !c.at.has("jitter") || jitter+c.timeout > c.interval && c.at.inherits("jitter") && ownTimes {
		c.jitter = max(0, min(c.interval/10, c.interval-c.timeout))
	}
	if timeout > c.interval {
		r.errorf(c.at.get("timeout"), "found %s, expected at most the interval (%s): checks of a target must not overlap",
			formatDuration(timeout), formatDuration(c.interval))
		return
	}
	if v := c.at.get("jitter"); v != nil && c.jitter+c.timeout > c.interval {
		r.errorf(v, "found %s, expected at most %s: jitter and timeout (%s) must fit into the interval (%s)",
			v.describe(), formatDuration(c.interval-c.timeout), formatDuration(c.timeout), formatDuration(c.interval))
	}
	if need := secondAttemptTime(c); c.attempts > 1 && c.Exec == nil && c.timeout-c.timeout/3 < need {
		r.warnf(cmp.Or(c.at.get("timeout"), c.at),
			"%s is too short for a second attempt, which starts after a third of it and may take %s to a distant site: a single lost packet makes the check fail",
			formatDuration(c.timeout), formatDuration(need))
	}
}

// secondAttemptTime returns how long a second attempt may take over a slow link, with a round trip
// of 50 ms. TCP and TLS need several.
func secondAttemptTime(c *check) time.Duration {
	const roundTrip = 50 * time.Millisecond
	switch {
	case c.HTTP != nil && isHTTPS(c.HTTP.URL):
		return 3 * roundTrip
	case c.HTTP != nil, c.TCP != nil && c.TCP.TLS != nil:
		return 2 * roundTrip
	}
	return roundTrip
}

// jitter reads a duration, or a percentage of the interval.
func (r *settingsReader) jitter(dst *time.Duration, c *check) decodeFunc {
	return func(n *yamlNode) {
		n.accepts(percentForm)
		share, isShare := 0, false
		if n.kind == scalar && !n.quoted {
			_, err := fmt.Sscanf(n.text+"\n", "%d%%\n", &share)
			isShare = err == nil
		}
		if !isShare {
			r.duration(dst, 0, time.Hour)(n)
			return
		}
		if share < 0 || share > 100 {
			r.expected(n, "a duration, or 0% to 100% of the interval")
			return
		}
		*dst = c.interval * time.Duration(share) / 100
	}
}

// target adds the target for a check of an address, unless an equal target exists, and returns its
// ID.
func (r *settingsReader) target(c *check, address netip.Addr, site policy.SiteID) policy.TargetID {
	return r.addTarget(c, c.of(address), site)
}

func (r *settingsReader) addTarget(c *check, t probe.Target, site policy.SiteID) policy.TargetID {
	if !c.validated {
		c.validated = true
		for _, p := range t.Problems() {
			r.errorf(c.key(p), "%s", p.Text)
		}
	}
	if _, known := r.s.Policy.Targets[t.ID]; !known {
		r.s.Policy.Targets[t.ID] = policy.Target{ID: t.ID, Site: site, Label: t.Label, Address: cmp.Or(t.Host, t.Address.String()), Fall: c.fall, Rise: c.rise}
		r.targets = append(r.targets, checkedTarget{t, c})
	}
	return t.ID
}

// checkedTarget is a target and the check that it belongs to.
type checkedTarget struct {
	probe.Target
	check *check
}

// validateFiles reports files that this node needs for a check and can't use.
func (r *settingsReader) validateFiles(c *check, t probe.Target) {
	if c.filesValidated || r.opt.FS != nil { // the files are not in FS
		return
	}
	c.filesValidated = true
	for _, p := range t.FileProblems() {
		r.unusableFile(c.key(p), p.Text, "this node can't run the check")
	}
}

// unusableFile reports a file that this node needs and can't use. It is only a warning on other machines, which may not
// have the file, and at the start of a node, which must answer DNS without it.
func (r *settingsReader) unusableFile(at *yamlNode, text, effect string) {
	switch {
	case r.opt.AnyNode || r.opt.FS != nil:
		r.warnf(at, "%s", text)
		r.s.Absent++
	case r.opt.Starting:
		r.warnf(at, "%s: %s", text, effect)
	default:
		r.errorf(at, "%s", text)
	}
}

// key returns the value with a problem, or the closest value that contains it.
func (c *check) key(p probe.Problem) *yamlNode {
	at := c.at
	for word := range strings.SplitSeq(p.Key, ".") {
		if v := cmp.Or(at.get(word), at.get("tls").get(word)); v != nil {
			at = v
		}
	}
	return at
}

// of returns the target for the check of an address. Its label is the name of the target in
// messages: "http 10.1.8.10" or "tcp 10.1.8.10:443".
func (c *check) of(address netip.Addr) probe.Target {
	t := probe.Target{
		Label: c.Kind() + " " + address.String(), Address: address, Check: c.Check,
		Interval: c.interval, Timeout: c.timeout, Jitter: c.jitter, Attempts: c.attempts,
	}
	if c.TCP != nil {
		t.Label = "tcp " + netip.AddrPortFrom(address, c.TCP.Port).String()
	}
	t.ID = t.Hash(c.fall, c.rise)
	return t
}

// ofHost returns the target for the check of all addresses of a host.
func (c *check) ofHost(host string) probe.Target {
	t := c.of(netip.Addr{})
	t.Host, t.Label = host, c.Kind()+" "+host
	if c.TCP != nil {
		t.Label += fmt.Sprintf(":%d", c.TCP.Port)
	}
	t.ID = t.Hash(c.fall, c.rise)
	return t
}
