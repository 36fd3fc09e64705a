package decide

import (
	"bufio"
	"errors"
	"flag"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"

	"github.com/google/go-cmp/cmp"
)

var update = flag.Bool("update", false, "rewrite the golden transcripts under testdata")

// TestTranscripts runs the transcripts under testdata. A line that starts with "> " is expected
// output. Other lines are comments, configuration or commands:
//
//	site NAME METRO [standby|witness] [net=PREFIX,...] [require=TARGET,...]
//	service NAME STEERING [names=N,...] [key=value ...]
//	endpoint SITE[+SITE] ADDRESS[,ADDRESS] [weight=N] [check=TARGET,...] [any]   of the last service
//	                                a TARGET that is an address has its family; "/" separates those of sites
//	self SITE                       site of this node; the default is city-a
//	gate NAME open|closed · assert NAME SERVICE AT_LEAST
//	start · restart [after DURATION] · reload (with the configuration lines since the last one)
//	+DURATION                       time passes, with the requested ticks
//	probe [NxDURATION] TARGET=ok|timeout|refused|unable ...
//	override KEY [site=S] [addrs=A,...] [ttl=D] [for=D] [unlisted] [keep-other] [break=RULE] · clear KEY
//	drain KEY [for=D] [break=RULE] [switch=DATABASE,FROM,TO[,OBSTACLE]] [withdrawn=NODE,VIP] [low=NODE,VIP] · undrain KEY · return SERVICE [SITE] · gate-open NAME · gate-close NAME · ack CAUSE · unack CAUSE
//	lost SITE... · readmit SITE... · failover service/SERVICE|all to=METRO · rejoin · block KEY for=D · unblock KEY
//	dry ORDER                       dry run of the order
//	entry KIND KEY [by=NODE] [metro=M] [site=S] [service=S] [ended] [ago=D]   an entry of another node
//	entry roles DATABASE rank=N primary=S [replicas=S,...] [down=S,...]
//	entry copy DATASET/SITE from=S age=D limit=D · awaited · return SERVICE copied=DATASET,FROM,TO
//	vip ADDRESS                     a VIP in the configuration; routes shows all of them
//	answers · status · explain NAME [CLIENT]
func TestTranscripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no transcripts: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			want, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			got := newStory(t).run(string(want))
			if *update {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
				return
			}
			if diff := cmp.Diff(string(want), got); diff != "" {
				t.Errorf("transcript differs (-want +got); go test ./policy/decide -run Transcripts -update rewrites it:\n%s", diff)
			}
		})
	}
}

var epochStart = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

// story is the state of a running transcript.
type story struct {
	t     *testing.T
	out   strings.Builder
	cfg   policy.Config
	state *State
	now   time.Time
	wake  time.Time
	disk  Stored
}

func newStory(t *testing.T) *story {
	s := &story{t: t, now: epochStart}
	s.cfg = emptyConfig()
	return s
}

func emptyConfig() policy.Config {
	return policy.Config{
		Cluster: "test", Self: "edge", Targets: map[policy.TargetID]policy.Target{},
		Nodes: []policy.Node{{ID: "edge", Site: "city-a", Probes: true}},
	}
}

func (s *story) run(text string) string {
	lines := bufio.NewScanner(strings.NewReader(text))
	for lines.Scan() {
		line := lines.Text()
		if strings.HasPrefix(line, ">") {
			continue
		}
		s.out.WriteString(line + "\n")
		if f := strings.Fields(line); len(f) > 0 && f[0][0] != '#' {
			s.command(f)
		}
	}
	return s.out.String()
}

func (s *story) say(format string, args ...any) {
	s.out.WriteString("> " + fmt.Sprintf(format, args...) + "\n")
}

func (s *story) command(f []string) {
	if s.config(f) {
		return
	}
	switch {
	case f[0] == "start":
		cfg := s.cfg
		s.cfg = emptyConfig()
		st, fx := Start(&cfg, s.disk, s.now)
		s.state = st
		s.effects(fx)
	case f[0] == "restart":
		s.restart(f[1:])
	case f[0] == "reload":
		cfg := s.cfg
		s.cfg = emptyConfig()
		preview := s.state.PreviewConfig(&cfg, s.now)
		for _, w := range preview.Warnings {
			s.say("warning: %s", w)
		}
		for _, n := range preview.Names {
			s.say("would change %s: %s → %s", n.Name, n.Before, n.After)
		}
		for _, u := range s.state.UncheckedServices(&cfg) {
			s.say("would decide %s once new targets are judged: %d", u.Service, u.Targets)
		}
		s.effects(Step(s.state, Reconfigured{&cfg}, s.now))
	case f[0][0] == '+':
		s.pass(s.duration(f[0][1:]))
	case f[0] == "probe":
		s.probe(f[1:])
	case f[0] == "dry":
		s.order(f[1:], true)
	case f[0] == "entry":
		s.entry(f[1:])
	case f[0] == "answers":
		s.answers()
	case f[0] == "awaited":
		s.say("awaited: %v", s.state.AwaitedCopies())
	case f[0] == "routes":
		for _, v := range s.state.rev.VIPs {
			state, why := Route(v, nil)
			s.say("  %s %s%s", v.Address, state, paren(why))
		}
	case f[0] == "status":
		s.status()
	case f[0] == "explain":
		s.explain(f[1:])
	default:
		s.order(f, false)
	}
}

func (s *story) duration(text string) time.Duration {
	d, err := time.ParseDuration(text)
	if err != nil {
		s.t.Fatal(err)
	}
	return d
}

// options separates words of the form key=value from the others.
func options(f []string) (plain []string, opt map[string]string) {
	opt = map[string]string{}
	for _, w := range f {
		if k, v, ok := strings.Cut(w, "="); ok {
			opt[k] = v
		} else {
			plain = append(plain, w)
		}
	}
	return plain, opt
}

func list(text string) []string {
	if text == "" {
		return nil
	}
	return strings.Split(text, ",")
}

func (s *story) config(f []string) bool {
	plain, opt := options(f)
	switch plain[0] {
	case "site":
		site := policy.Site{ID: policy.SiteID(plain[1]), Metro: policy.MetroID(plain[2])}
		for _, role := range []policy.SiteRole{policy.Production, policy.Standby, policy.Witness} {
			if slices.Contains(plain[3:], role.String()) {
				site.Role = role
			}
		}
		for _, p := range list(opt["net"]) {
			site.Networks = append(site.Networks, netip.MustParsePrefix(p))
		}
		for _, r := range list(opt["require"]) {
			site.Requires = append(site.Requires, policy.Requirement{Name: r, Target: policy.TargetID(r)})
			s.target(r, site.ID)
		}
		s.cfg.Sites = append(s.cfg.Sites, site)
	case "service":
		s.service(plain, opt)
	case "endpoint":
		s.endpoint(plain, opt)
	case "vip":
		s.cfg.VIPs = append(s.cfg.VIPs, netip.MustParseAddr(plain[1]))
	case "self":
		s.cfg.Nodes[0].Site = policy.SiteID(plain[1])
	case "gate":
		s.cfg.Rules = append(s.cfg.Rules, policy.Rule{Name: plain[1], GateOpen: plain[2] == "open"})
	case "assert":
		n, _ := strconv.Atoi(plain[3])
		s.cfg.Rules = append(s.cfg.Rules, policy.Rule{Name: plain[1], Service: policy.ServiceID(plain[2]), AtLeast: n})
	default:
		return false
	}
	return true
}

func (s *story) target(id string, site policy.SiteID) {
	t := policy.Target{ID: policy.TargetID(id), Site: site, Label: "tcp " + id, Fall: 3, Rise: 3}
	if _, err := netip.ParseAddr(id); err == nil {
		t.Address = id
	}
	s.cfg.Targets[t.ID] = t
}

// parse returns the enumeration value with the given name.
func parse[T interface {
	~uint8
	String() string
}](t *testing.T, text string) T {
	for v := range T(8) {
		if v.String() == text {
			return v
		}
	}
	t.Fatalf("found %q, expected a %T", text, T(0))
	return 0
}

func (s *story) service(plain []string, opt map[string]string) {
	sv := policy.Service{
		ID: policy.ServiceID(plain[1]), TTL: 10 * time.Second, TTLFloor: 2 * time.Second,
		Names:  []string{"www." + plain[1] + ".example."},
		ByRole: slices.Contains(plain, "by-role"), Return: policy.Return{Hold: 5 * time.Minute},
	}
	sv.Steer = parse[policy.Steering](s.t, plain[2])
	if v := opt["names"]; v != "" {
		sv.Names = list(v)
	}
	if v := opt["pick_by"]; v != "" {
		sv.PickBy = parse[policy.PickBy](s.t, v)
	}
	if v := opt["ttl"]; v != "" {
		sv.TTL = s.duration(v)
	}
	if v := opt["all_down"]; v != "" {
		sv.AllDown = parse[policy.AllDown](s.t, v)
	}
	if v := opt["return"]; v != "" {
		sv.Return.Policy = parse[policy.ReturnPolicy](s.t, v)
		sv.Return.Hold = 0
	}
	if v := opt["hold"]; v != "" {
		sv.Return.Hold = s.duration(v)
	}
	if v := opt["over"]; v != "" {
		sv.Return.Over = s.duration(v)
	}
	sv.Return.AfterSiteLossSame = opt["after_site_loss"] == "same"
	sv.Follows = policy.Follows{Database: opt["follows"], Replica: opt["role"] == "replica"}
	sv.Needs.Datasets = list(opt["datasets"])
	sv.MinHealthy, _ = strconv.Atoi(opt["min_healthy"])
	s.cfg.Services = append(s.cfg.Services, sv)
}

func (s *story) endpoint(plain []string, opt map[string]string) {
	sv := &s.cfg.Services[len(s.cfg.Services)-1]
	var ep policy.Endpoint
	for _, a := range list(plain[2]) {
		ep.Addresses = append(ep.Addresses, netip.MustParseAddr(a))
	}
	ep.ID = policy.EndpointID(ep.Addresses[0].String())
	if w, err := strconv.ParseUint(opt["weight"], 10, 32); err == nil {
		ep.Weight = uint32(w)
	}
	checks := list(opt["check"])
	for i, site := range strings.Split(plain[1], "+") {
		at := policy.EndpointSite{Site: policy.SiteID(site), AnyUp: slices.Contains(plain, "any")}
		mine := checks
		if bySite := strings.Split(opt["check"], "/"); len(bySite) > 1 {
			mine = list(bySite[i])
		} else if len(checks) > 0 && strings.Contains(plain[1], "+") { // one check per site that shares the address
			mine = checks[i : i+1]
		}
		for _, c := range mine {
			at.Targets = append(at.Targets, policy.TargetID(c))
			s.target(c, policy.SiteID(site))
		}
		ep.At = append(ep.At, at)
	}
	sv.Endpoints = append(sv.Endpoints, ep)
}

// restart discards the state and starts again from disk.
func (s *story) restart(f []string) {
	s.disk.LastServed = s.now
	if len(f) == 2 && f[0] == "after" {
		s.now = s.now.Add(s.duration(f[1]))
	}
	st, fx := Start(s.state.ix.cfg, s.disk, s.now)
	s.state = st
	s.effects(fx)
}

// pass advances the time and sends the requested ticks.
func (s *story) pass(d time.Duration) {
	end := s.now.Add(d)
	for !s.wake.IsZero() && !s.wake.After(end) {
		s.now = s.wake
		before := s.wake
		s.effects(Step(s.state, Tick{}, s.now))
		if s.wake.Equal(before) {
			s.t.Fatalf("the tick at %v asks for itself again", before)
		}
	}
	s.now = end
}

func (s *story) probe(f []string) {
	rounds, every := 1, time.Duration(0)
	if n, d, ok := strings.Cut(f[0], "x"); ok {
		if v, err := strconv.Atoi(n); err == nil {
			rounds, every, f = v, s.duration(d), f[1:]
		}
	}
	_, opt := options(f)
	for range rounds {
		s.pass(every)
		var obs Observed
		for _, id := range slices.Sorted(func(yield func(string) bool) {
			for k := range opt {
				if !yield(k) {
					return
				}
			}
		}) {
			o := policy.Observation{Target: policy.TargetID(id), At: s.now, Latency: time.Millisecond}
			switch opt[id] {
			case "ok":
				o.Reason = "connected"
			case "timeout":
				o.Outcome, o.Reason = policy.Timeout, "no answer in 500ms"
			case "refused":
				o.Outcome, o.Reason = policy.Refused, "connection refused"
			case "unable":
				o.Outcome, o.Reason = policy.Unable, "socket: permission denied: grant it"
			default:
				s.t.Fatalf("probe %s=%s", id, opt[id])
			}
			obs = append(obs, o)
		}
		s.effects(Step(s.state, obs, s.now))
	}
}

// addSessions adds the reports of the nodes in the options up and down, which are lists of NODE@ROUTER.
// These nodes announce all VIPs.
func (s *story) addSessions(o *policy.Order, opt map[string]string) {
	o.Sessions = map[policy.NodeID]policy.Sessions{}
	for _, state := range []string{"up", "down"} {
		for _, session := range list(opt[state]) {
			name, router, _ := strings.Cut(session, "@")
			node := policy.NodeID(name)
			if o.Sessions[node] == nil {
				o.Sessions[node] = policy.Sessions{}
			}
			o.Sessions[node][netip.MustParseAddr(router)] = state == "up"
			for _, a := range s.cfg.VIPs {
				o.Routes = append(o.Routes, policy.NodeRoute{Node: node, Address: a, State: policy.RouteAnnounced})
			}
		}
	}
}

func (s *story) parseOrder(f []string) policy.Order {
	plain, opt := options(f)
	o := policy.Order{Author: "ann", Reason: "test", BreakGlass: list(opt["break"])}
	if r, ok := opt["reason"]; ok {
		o.Reason = r
	}
	for key, state := range map[string]policy.RouteState{"withdrawn": policy.RouteWithdrawn, "low": policy.RouteLowPreference} {
		if r := list(opt[key]); len(r) == 2 {
			o.Routes = append(o.Routes, policy.NodeRoute{Node: policy.NodeID(r[0]), Address: netip.MustParseAddr(r[1]), State: state})
		}
	}
	s.addSessions(&o, opt)
	if len(plain) > 1 {
		o.Key = plain[1]
	}
	if v := opt["for"]; v != "" {
		o.For = s.duration(v)
	}
	switch plain[0] {
	case "override":
		o.Kind = policy.KindOverride
		v := &policy.Override{Site: policy.SiteID(opt["site"]), Unlisted: slices.Contains(plain, "unlisted"), KeepOther: slices.Contains(plain, "keep-other")}
		for _, a := range list(opt["addrs"]) {
			v.Addresses = append(v.Addresses, netip.MustParseAddr(a))
		}
		if t := opt["ttl"]; t != "" {
			v.TTL = s.duration(t)
		}
		o.Override = v
	case "clear":
		o.Kind, o.Clear = policy.KindOverride, true
	case "drain":
		o.Kind = policy.KindDrain
		if v := append(list(opt["switch"]), ""); len(v) > 3 {
			o.Switches = []policy.Switch{{Database: v[0], From: policy.SiteID(v[1]), To: policy.SiteID(v[2]), Obstacle: v[3]}}
		}
	case "undrain":
		o.Kind, o.Clear = policy.KindDrain, true
	case "return":
		o.Kind = policy.KindReturn
		if len(plain) > 2 {
			o.ReturnTo = policy.SiteID(plain[2])
		}
		if v := list(opt["copied"]); v != nil {
			o.Copied = []policy.Copy{{Dataset: v[0], From: policy.SiteID(v[1]), To: policy.SiteID(v[2])}}
		}
	case "gate-open", "gate-close":
		o.Kind, o.GateOpen = policy.KindGate, plain[0] == "gate-open"
	case "ack", "unack":
		o.Kind, o.Clear = policy.KindAck, plain[0] == "unack"
	case "lost", "readmit":
		o.Kind, o.Clear, o.Key = policy.KindSiteLost, plain[0] == "readmit", ""
		for _, id := range plain[1:] {
			o.Sites = append(o.Sites, policy.SiteID(id))
		}
	case "failover":
		o.Kind, o.Metro, o.Site = policy.KindActiveMetro, policy.MetroID(opt["to"]), policy.SiteID(opt["site"])
	case "rejoin":
		o.Kind = policy.KindRejoin
	case "block", "unblock":
		o.Kind, o.Clear = policy.KindBlock, plain[0] == "unblock"
	default:
		s.t.Fatalf("unknown command %q", plain[0])
	}
	return o
}

func (s *story) order(f []string, dry bool) {
	p, err := s.state.PreviewOrder(s.parseOrder(f), s.now)
	if !tellPreview(s.say, p, err) || dry {
		return
	}
	s.disk.Entries = append(s.disk.Entries, p.Entries...)
	s.effects(Step(s.state, Ordered(p.Entries), s.now))
}

// tellPreview writes the effect of an order or the reason for its rejection. It reports whether the
// order was accepted.
func tellPreview(say func(string, ...any), p policy.Preview, err error) bool {
	var refusal *policy.Refusal
	switch {
	case errors.As(err, &refusal):
		say("refused by rule %s: %s", refusal.Rule, refusal.Text)
		if r := refusal.Remedy; r != nil {
			say("remedy: %s %s%s%s", r.Kind, r.Key, paren(map[bool]string{true: "clear"}[r.Clear]), paren(map[bool]string{true: "open"}[r.GateOpen]))
		}
		return false
	case err != nil:
		say("error: %v", err)
		return false
	}
	for _, n := range p.Names {
		mark := "stays"
		if n.Changed {
			mark = "changes"
		}
		say("%s %s: %s → %s", n.Name, mark, n.Before, n.After)
	}
	for _, c := range p.Copies {
		say("copies %s", c)
	}
	for _, v := range p.Switches {
		say("switches %s, with the role %s", v, p.Role)
	}
	if p.Cuts != "" {
		say("cuts off %s", p.Cuts)
	}
	for _, w := range p.Warnings {
		say("warning: %s", w)
	}
	for _, w := range p.Waiting {
		say("%s of service %s waits until %s: %s", w.Endpoint, w.Service, untilText(w.WaitStatus), w.Why)
	}
	return true
}

// entry merges an entry of another node.
func (s *story) entry(f []string) {
	plain, opt := options(f)
	e := policy.Entry{Kind: policy.Kind(plain[0]), Key: plain[1], Author: "bob", Reason: "test"}
	at := s.now
	if v := opt["ago"]; v != "" {
		at = at.Add(-s.duration(v))
	}
	e.Stamp = policy.Stamp{Wall: at.UnixMilli(), Node: policy.NodeID(opt["by"])}
	switch e.Kind {
	case policy.KindActiveMetro:
		e.Value = encodeValue(policy.ActiveMetro{Metro: policy.MetroID(opt["metro"]), Site: policy.SiteID(opt["site"])})
	case policy.KindOverride:
		e.Value = encodeValue(policy.Override{Site: policy.SiteID(opt["site"])})
	case policy.KindRoles:
		roles := policy.Roles{Primary: policy.SiteID(opt["primary"]), Down: map[policy.SiteID]time.Time{}}
		for _, site := range list(opt["replicas"]) {
			roles.Replicas = append(roles.Replicas, policy.SiteID(site))
		}
		for _, site := range list(opt["down"]) {
			roles.Down[policy.SiteID(site)] = at
		}
		e.Rank, _ = strconv.ParseUint(opt["rank"], 10, 64)
		e.Value = encodeValue(roles)
	case policy.KindCopy:
		complete := at.Add(-s.duration(opt["age"]))
		e.Value = encodeValue(policy.CopyState{From: policy.SiteID(opt["from"]), CompleteTo: complete, Until: complete.Add(s.duration(opt["limit"]))})
	case policy.KindRun:
		e.Rank = uint64(at.UnixMilli())
		e.Value = encodeValue(policy.RunEffect{Services: []policy.ServiceID{policy.ServiceID(opt["service"])}, LowTTL: !slices.Contains(plain, "ended")})
	}
	if slices.Contains(plain, "deleted") {
		e.Deleted = true
		e.Ends = s.state.entries[e.EntryKey()].Stamp
	}
	s.disk.Entries = append(s.disk.Entries, e)
	s.effects(Step(s.state, Ordered{e}, s.now))
}

func (s *story) effects(fx Effects) {
	if diff := staleStatus(s.state); diff != "" {
		s.t.Fatal(diff)
	}
	s.disk.Entries = append(s.disk.Entries, fx.Store...)
	s.disk.Entries = slices.DeleteFunc(s.disk.Entries, func(e policy.Entry) bool { return slices.Contains(fx.Drop, e.EntryKey()) })
	for _, h := range fx.Health {
		s.disk.Health = slices.DeleteFunc(s.disk.Health, func(o policy.HealthEntry) bool { return o.Target == h.Target })
		s.disk.Health = append(s.disk.Health, h)
	}
	at := s.now.Format(time.TimeOnly)
	for _, c := range fx.Changes {
		s.say("%s %s %s: %s → %s (%s)", at, c.Kind, c.Subject, c.Before, c.After, c.Why)
	}
	if fx.Revision != nil {
		s.say("%s revision %d", at, fx.Revision.Number)
		s.answers()
	}
	if !fx.Wake.Equal(s.wake) && !fx.Wake.IsZero() {
		s.say("%s wake at %s", at, fx.Wake.Format("15:04:05.999"))
	}
	s.wake = fx.Wake
}
