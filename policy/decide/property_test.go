package decide

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
)

// world is a random configuration under random events, with the data that a node would have on
// disk.
type world struct {
	t       *rapid.T
	cfg     *policy.Config
	s       *State
	now     time.Time
	disk    map[policy.EntryKey]policy.Entry
	health  map[policy.TargetID]policy.HealthEntry
	wake    time.Time
	blinded bool // it was isolated before, so that state and disk can differ
}

func genConfig(t *rapid.T) *policy.Config {
	cfg := emptyConfig()
	metros := []policy.MetroID{"city", "city", "far", "far"}
	for i := range rapid.IntRange(2, 4).Draw(t, "sites") {
		site := policy.Site{ID: policy.SiteID(fmt.Sprintf("site-%d", i)), Metro: metros[i]}
		if i >= 2 {
			site.Role = rapid.SampledFrom([]policy.SiteRole{policy.Production, policy.Standby, policy.Standby}).Draw(t, "role")
		}
		if rapid.Bool().Draw(t, "net") {
			site.Networks = []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(i), 0, 0}), 16)}
		}
		if rapid.IntRange(0, 3).Draw(t, "requires") == 0 {
			id := policy.TargetID(fmt.Sprintf("need-%d", i))
			cfg.Targets[id] = policy.Target{ID: id, Site: site.ID, Label: string(id), Fall: 2, Rise: 2}
			site.Requires = []policy.Requirement{{Name: "wan", Target: id}}
		}
		cfg.Sites = append(cfg.Sites, site)
	}
	cfg.Nodes[0].Site = "site-0"
	for i := range rapid.IntRange(1, 3).Draw(t, "services") {
		cfg.Services = append(cfg.Services, genService(t, &cfg, i))
	}
	if rapid.Bool().Draw(t, "gate") {
		cfg.Rules = append(cfg.Rules, policy.Rule{Name: "freeze", GateOpen: rapid.Bool().Draw(t, "open")})
	}
	if rapid.Bool().Draw(t, "assert") {
		cfg.Rules = append(cfg.Rules, policy.Rule{Name: "two", Service: "svc-0", AtLeast: 2})
	}
	return &cfg
}

func genService(t *rapid.T, cfg *policy.Config, i int) policy.Service {
	sv := policy.Service{
		ID: policy.ServiceID(fmt.Sprintf("svc-%d", i)), Names: []string{fmt.Sprintf("a%d.example.", i), fmt.Sprintf("b%d.example.", i)},
		Steer: policy.Steering(rapid.IntRange(0, 3).Draw(t, "steer")), ByRole: rapid.Bool().Draw(t, "byRole"),
		TTL: 10 * time.Second, TTLFloor: 2 * time.Second,
		AllDown: policy.AllDown(rapid.IntRange(0, 3).Draw(t, "allDown")), MinHealthy: rapid.IntRange(0, 2).Draw(t, "min"),
		Return: policy.Return{
			Policy: policy.ReturnPolicy(rapid.IntRange(0, 2).Draw(t, "policy")), Hold: time.Duration(rapid.IntRange(0, 20).Draw(t, "hold")) * time.Second,
			Over: time.Duration(rapid.IntRange(1, 40).Draw(t, "over")) * time.Second, AfterSiteLossSame: rapid.Bool().Draw(t, "same"),
		},
	}
	for e := range rapid.IntRange(1, 5).Draw(t, "endpoints") {
		first := 0
		if e > 0 { // the first one is at a production site, as internal/config requires
			first = rapid.IntRange(0, len(cfg.Sites)-1).Draw(t, "site")
		}
		sites := []int{first}
		if first == 0 && rapid.IntRange(0, 4).Draw(t, "shared") == 0 {
			sites = append(sites, 1)
		}
		addr := netip.AddrFrom4([4]byte{203, 0, byte(i), byte(e)})
		ep := policy.Endpoint{ID: policy.EndpointID(addr.String()), Addresses: []netip.Addr{addr}, Weight: uint32(rapid.IntRange(0, 3).Draw(t, "weight"))}
		if rapid.Bool().Draw(t, "v6") {
			ep.Addresses = append(ep.Addresses, netip.MustParseAddr(fmt.Sprintf("2001:db8:%d::%d", i, e)))
		}
		for _, n := range sites {
			at := policy.EndpointSite{Site: cfg.Sites[n].ID}
			if rapid.IntRange(0, 5).Draw(t, "checked") > 0 {
				id := policy.TargetID(fmt.Sprintf("t-%d-%d-%d", i, e, n))
				cfg.Targets[id] = policy.Target{ID: id, Site: at.Site, Label: string(id), Fall: 2, Rise: 2}
				at.Targets = []policy.TargetID{id}
			}
			ep.At = append(ep.At, at)
		}
		sv.Endpoints = append(sv.Endpoints, ep)
	}
	return sv
}

func (w *world) effects(fx Effects) {
	if diff := staleStatus(w.s); diff != "" {
		w.t.Fatal(diff)
	}
	for _, e := range fx.Store {
		if old, ok := w.disk[e.EntryKey()]; !ok || e.Supersedes(old) {
			w.disk[e.EntryKey()] = e
		}
	}
	for _, k := range fx.Drop {
		delete(w.disk, k)
	}
	for _, h := range fx.Health {
		w.health[h.Target] = h
	}
	if !fx.Wake.IsZero() && !fx.Wake.After(w.now) {
		w.t.Fatalf("wake at %v is not after %v", fx.Wake, w.now)
	}
	w.wake = fx.Wake
	w.blinded = w.blinded || !w.s.isolatedSince.IsZero()
}

func (w *world) stored() Stored {
	st := Stored{LastServed: w.now}
	for _, e := range w.disk {
		st.Entries = append(st.Entries, e)
	}
	for _, h := range w.health {
		st.Health = append(st.Health, h)
	}
	return st
}

// step applies an event to the state and to a copy, and checks that the effects are the same.
func (w *world) step(e Event) {
	twin, before := w.s.fork(), w.s.rev
	fx := Step(w.s, e, w.now)
	again := Step(twin, e, w.now)
	opts := cmp.Options{
		cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{}), cmpopts.EquateEmpty(),
	}
	if diff := cmp.Diff(fx, again, opts); diff != "" {
		w.t.Fatalf("same state and event, different effects:\n%s", diff)
	}
	w.effects(fx)
	if fx.Revision != nil {
		w.checkRevision(before, fx.Revision)
	}
}

// checkRevision checks that unchanged answers are the same pointers.
func (w *world) checkRevision(before, after *policy.Revision) {
	if after.Number != before.Number+1 {
		w.t.Fatalf("revision %d follows %d", after.Number, before.Number)
	}
	for name, a := range after.Answers {
		if old := before.Answers[name]; old != nil && old != a && equalAnswers(old, a) && before.Digest == after.Digest {
			w.t.Fatalf("%s did not change and has a new pointer", name)
		}
	}
}

func (w *world) observe() {
	bias := rapid.SampledFrom([]string{"good", "bad", "mixed"}).Draw(w.t, "bias")
	var obs Observed
	for _, tg := range w.s.ix.targets {
		o := policy.Observation{Target: tg.ID, At: w.now}
		roll := rapid.IntRange(0, 9).Draw(w.t, "roll")
		switch {
		case roll == 9:
			continue
		case bias == "good" && roll < 8, bias == "mixed" && roll < 5:
		case roll%2 == 0:
			o.Outcome = policy.Timeout
		default:
			o.Outcome = policy.Refused
		}
		obs = append(obs, o)
	}
	for range rapid.IntRange(1, 3).Draw(w.t, "rounds") {
		w.step(obs)
		w.now = w.now.Add(time.Second)
		w.tick()
	}
}

// tick applies all ticks that are due.
func (w *world) tick() {
	end := w.now
	for i := 0; !w.wake.IsZero() && !w.wake.After(end); i++ {
		if i > 10000 {
			w.t.Fatal("ticks without end")
		}
		w.now = w.wake
		w.step(Tick{})
	}
	w.now = end
}

func (w *world) drawOrder() policy.Order {
	sites := []policy.SiteID{"site-0", "site-1", "site-2", "site-3"}
	svc := rapid.IntRange(0, len(w.cfg.Services)-1).Draw(w.t, "svc")
	id := string(w.cfg.Services[svc].ID)
	site := rapid.SampledFrom(sites[:len(w.cfg.Sites)]).Draw(w.t, "onto")
	o := policy.Order{Author: "ann", Reason: "test"}
	switch rapid.IntRange(0, 6).Draw(w.t, "order") {
	case 0, 1:
		o.Kind = policy.KindOverride
		o.Key = rapid.SampledFrom([]string{"all", "service/" + id, "name/a" + id[4:] + ".example."}).Draw(w.t, "key")
		o.Clear = rapid.Bool().Draw(w.t, "clear")
		if !o.Clear && rapid.Bool().Draw(w.t, "pin") {
			o.Override = &policy.Override{Addresses: w.cfg.Services[svc].Endpoints[0].Addresses[:1], KeepOther: rapid.Bool().Draw(w.t, "keep")}
		} else if !o.Clear {
			o.Override = &policy.Override{Site: site}
		}
	case 2, 3:
		o.Kind = policy.KindDrain
		o.Key = rapid.SampledFrom([]string{"site/" + string(site), "endpoint/" + id + "/" + string(site)}).Draw(w.t, "key")
		o.Clear = rapid.Bool().Draw(w.t, "clear")
	case 4:
		o.Kind, o.Key = policy.KindReturn, id
	case 5:
		o.Kind, o.Key, o.GateOpen = policy.KindGate, "freeze", rapid.Bool().Draw(w.t, "open")
	case 6:
		o.Kind, o.Key = policy.KindAck, "all-down/"+id
	}
	if !o.Clear && (o.Kind == policy.KindOverride || o.Kind == policy.KindDrain) && rapid.Bool().Draw(w.t, "expires") {
		o.For = time.Duration(rapid.IntRange(1, 60).Draw(w.t, "for")) * time.Second
	}
	return o
}

// order judges a random order, sometimes with all rules bypassed, and applies it if it is accepted.
func (w *world) order() {
	o := w.drawOrder()
	before, entries := snapshot(w.s), len(w.s.entries)
	p, err := w.s.PreviewOrder(o, w.now)
	var refusal *policy.Refusal
	if errors.As(err, &refusal) && refusal.Bypassable && rapid.Bool().Draw(w.t, "break") {
		o.BreakGlass = append(o.BreakGlass, policy.BuiltinRules()...)
		for _, r := range w.cfg.Rules {
			o.BreakGlass = append(o.BreakGlass, r.Name)
		}
		p, err = w.s.PreviewOrder(o, w.now)
	}
	if snapshot(w.s) != before || len(w.s.entries) != entries {
		w.t.Fatalf("judging %+v changed the state", o)
	}
	if err != nil {
		return
	}
	for _, e := range p.Entries {
		w.disk[e.EntryKey()] = e
	}
	w.step(Ordered(p.Entries))
	for _, n := range p.Names {
		if got := w.s.answerText(w.s.rev.Answers[n.Name]); got != n.After && n.Before != n.After {
			w.t.Fatalf("%+v: %s was to be %s and is %s", o, n.Name, n.After, got)
		}
	}
	for _, e := range p.Entries {
		if have := w.s.entries[e.EntryKey()]; have.Stamp != e.Stamp {
			w.t.Fatalf("the order %+v was beaten by %+v, which it knew", e, have)
		}
	}
}

// foreign returns an entry of another node.
func (w *world) foreign() {
	svc := rapid.SampledFrom(w.cfg.Services).Draw(w.t, "svc")
	at := rapid.SampledFrom(svc.Endpoints).Draw(w.t, "to").At[0].Site
	metro := w.s.ix.sites[w.s.ix.siteOf[at]].Metro
	e := policy.Entry{Kind: policy.KindActiveMetro, Key: string(svc.ID), Author: "bob", Value: encodeValue(policy.ActiveMetro{Metro: metro})}
	if rapid.Bool().Draw(w.t, "lost") {
		e = policy.Entry{Kind: policy.KindSiteLost, Key: "site-1", Author: "bob"}
		if old, ok := w.s.entries[e.EntryKey()]; ok && !old.Deleted {
			e.Deleted, e.Ends = true, old.Stamp
		}
	}
	e.Stamp = policy.Stamp{Wall: w.now.UnixMilli(), Node: "other"}
	if old, ok := w.s.entries[e.EntryKey()]; ok && !e.Supersedes(old) {
		return
	}
	w.disk[e.EntryKey()] = e
	w.step(Ordered{e})
}

// restart starts again from disk and checks that the answers are the same. Failures that did not
// yet mark a target down are not on disk. Until the next result, such a target is like an unchecked
// one.
func (w *world) restart() {
	w.step(Tick{})
	was := w.s.rev.Digest
	unsure := slices.ContainsFunc(w.s.targets, func(t target) bool { return t.vote() == unsure })
	s, fx := Start(w.cfg, w.stored(), w.now)
	if !w.blinded && !unsure && fx.Revision.Digest != was {
		w.t.Fatalf("after a restart:\n%s\nbefore:\n%s", snapshot(s), snapshot(w.s))
	}
	w.s = s
	w.effects(fx)
}

func snapshot(s *State) string {
	var text string
	for _, name := range s.names() {
		data, _ := json.Marshal(s.rev.Answers[name])
		text += string(data) + "\n"
	}
	return text
}

// check checks the invariants after each step.
func (w *world) check() {
	var sum [32]byte
	for svc := range w.s.ix.services {
		in := &w.s.ix.services[svc]
		for n := range in.Names {
			a := w.s.svcs[svc].answers[n]
			if w.s.rev.Answers[a.Name] != a {
				w.t.Fatalf("%s: the revision is not what was decided", a.Name)
			}
			sum = xor(sum, digestAnswer(a, w.s.svcs[svc].ttls[n]))
			w.checkAnswer(svc, n, a)
		}
		w.checkAlive(svc)
	}
	if sum != w.s.answersDigest || w.s.rev.Digest != sha256.Sum256(digestBytes(sum, digestGroups(w.s.rev.Groups))) {
		w.t.Fatal("the digest is not that of the answers")
	}
	w.checkEntriesAlone()
}

// checkAnswer checks that an answer is not empty, except for SERVFAIL, and has no standby site
// without an operator order.
func (w *world) checkAnswer(svc, n int, a *policy.Answer) {
	in := &w.s.ix.services[svc]
	b := w.s.mainBound(w.s.orders, svc)
	inside := slices.ContainsFunc(in.eps, func(ep endpointInfo) bool {
		return slices.ContainsFunc(ep.at, func(at endpointAtSite) bool { return b.includes(w.s.ix, at.site) })
	})
	if a.Fail {
		if in.AllDown != policy.AllDownServfail && inside {
			w.t.Fatalf("%s fails and all_down is %s", a.Name, in.AllDown)
		}
		return
	}
	if a.NegTTL > seconds(in.TTL) {
		w.t.Fatalf("%s: negative TTL %d", a.Name, a.NegTTL)
	}
	override := w.s.overrideFor(svc, n, nil)
	for i, c := range a.Choices {
		count := 0
		for _, m := range slices.Concat(c.A, c.AAAA) {
			for _, addr := range m.Addrs {
				count++
				e := in.endpointAt(addr)
				switch {
				case e < 0 && override != nil && override.site < 0: // it was an endpoint when the override was given
				case e < 0:
					w.t.Fatalf("%s answers %v, which is no endpoint", a.Name, addr)
				case override != nil && override.site >= 0 && !in.eps[e].inSite(override.site):
					w.t.Fatalf("%s leaves the override's site with %v", a.Name, addr)
				// it was in the set before the configuration moved it
				case override == nil && !inside && slices.Contains(w.s.svcs[svc].main.move.Set, in.eps[e].ID):
				case override == nil && !slices.ContainsFunc(in.eps[e].at, func(at endpointAtSite) bool { return b.includes(w.s.ix, at.site) }):
					w.t.Fatalf("%s answers %v without a person's word", a.Name, addr)
				}
			}
		}
		if count == 0 {
			w.t.Fatalf("%s answers nothing to group %d: %+v", a.Name, i, a)
		}
	}
}

// checkAlive checks that no service has only endpoints that are down while an eligible one is up.
func (w *world) checkAlive(svc int) {
	in := &w.s.ix.services[svc]
	b, c := w.s.mainBound(w.s.orders, svc), w.s.svcs[svc].main
	views := w.s.viewEndpoints(svc, b, c)
	up := anyView(views, func(v *endpointView) bool { return v.eligible && v.health == policy.Up })
	answered := anyView(views, func(v *endpointView) bool { return v.eligible && v.inSet && v.health != policy.Down })
	if up && (!answered || c.move.NoneUp) {
		w.t.Fatalf("service %s stays down with a candidate up: %+v %+v", in.ID, c.move, views)
	}
}

// checkEntriesAlone checks that a node with the same entries and without any check result gives the
// same answers.
func (w *world) checkEntriesAlone() {
	other := &State{entries: w.s.entries, now: w.s.now}
	other.useIndex(newIndex(w.cfg))
	other.loadChains()
	other.orders = other.readOrders()
	for svc := range other.ix.services {
		for n, name := range other.ix.services[svc].Names {
			d := other.decisionFor(svc, n)
			b, c := other.mainBound(other.orders, svc), other.svcs[svc].main
			main := other.answerChoices(&other.ix.services[svc], other.resolveAnswer(svc, b, c, other.viewEndpoints(svc, b, c)))
			a, full := other.buildAnswer(svc, n, d, main)
			if digestAnswer(a, full) != w.s.svcs[svc].digests[n] {
				w.t.Fatalf("%s rests on more than entries: %s by %+v, without what was seen %s by %+v", name,
					w.s.answerText(w.s.svcs[svc].answers[n]), w.s.decisionFor(svc, n).chain.move, other.answerText(a), d.chain.move)
			}
		}
	}
}

func TestProperties(t *testing.T) {
	tier.Soak(t, 10*time.Second, tier.AlsoTest, tier.Seeded)
	rapid.Check(t, func(t *rapid.T) {
		w := &world{t: t, cfg: genConfig(t), now: epochStart, disk: map[policy.EntryKey]policy.Entry{}, health: map[policy.TargetID]policy.HealthEntry{}}
		s, fx := Start(w.cfg, Stored{}, w.now)
		w.s = s
		w.effects(fx)
		w.check()
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			switch rapid.IntRange(0, 9).Draw(t, "what") {
			case 0, 1, 2, 3:
				w.observe()
			case 4, 5:
				w.order()
			case 6:
				w.now = w.now.Add(time.Duration(rapid.IntRange(0, 120).Draw(t, "wait")) * time.Second)
				w.tick()
			case 7:
				w.foreign()
			case 8:
				w.restart()
			case 9:
				if rapid.Bool().Draw(t, "other") {
					w.cfg = genConfig(t)
				}
				_ = w.s.PreviewConfig(w.cfg, w.now)
				_ = w.s.UncheckedServices(w.cfg)
				w.step(Reconfigured{w.cfg})
			}
			w.check()
			_ = w.s.Status(w.now)
			for _, name := range w.s.names() {
				if _, err := w.s.Explain(policy.Query{Name: name, Client: netip.MustParseAddr("10.1.2.3")}, w.now); err != nil {
					t.Fatal(err)
				}
			}
		}
	})
}

func digestBytes(a [32]byte, b []byte) []byte { return append(a[:], b...) }

// An endpoint that flaps at a site with fewer endpoints than min_healthy causes only few moves.
func TestFlappingBelowMinHealthy(t *testing.T) {
	for _, steer := range []policy.Steering{policy.Failover, policy.ActiveActive} {
		for _, flapping := range [][]int{{2}, {6}, {2, 6}, {2, 4, 6}} {
			cfg := bigConfig(1)
			cfg.Services[0].Steer, cfg.Services[0].MinHealthy = steer, 2
			eps := cfg.Services[0].Endpoints[:8] // even ones at city-a, odd ones at city-b
			cfg.Services[0].Endpoints = eps
			s, now := upState(cfg)
			moves := 0
			for i := range 3600 {
				now = now.Add(time.Second)
				var obs Observed
				for e := range eps {
					o := policy.Observation{Target: eps[e].At[0].Targets[0], At: now}
					switch {
					case slices.Contains(flapping, e):
						if (i/(20+e))%2 == 1 {
							o.Outcome = policy.Refused
						}
					case e != 0 && e != 1: // one endpoint stays up at each site
						o.Outcome = policy.Refused
					}
					obs = append(obs, o)
				}
				for _, e := range Step(s, obs, now).Store {
					if e.Kind == policy.KindMove {
						moves++
					}
				}
			}
			if moves > 30 {
				t.Errorf("%s, %v flapping: %d moves in an hour", steer, flapping, moves)
			}
		}
	}
}

// Endpoints that respond only rarely cause neither many moves nor an alternating alarm.
func TestRareResponses(t *testing.T) {
	for _, alive := range []int{20, 50} { // percent
		for _, steer := range []policy.Steering{policy.Failover, policy.ActiveActive} {
			cfg := bigConfig(2)
			cfg.Services[0].Steer = steer
			cfg.Services[0].Endpoints = cfg.Services[0].Endpoints[:2]
			s, now := upState(cfg)
			r := rand.New(rand.NewPCG(1, 2))
			writes := map[policy.Kind]int{}
			for range 3600 {
				now = now.Add(time.Second)
				var obs Observed
				for _, ep := range cfg.Services[0].Endpoints {
					o := policy.Observation{Target: ep.At[0].Targets[0], At: now}
					if r.IntN(100) >= alive {
						o.Outcome = policy.Refused
					}
					obs = append(obs, o)
				}
				for _, e := range Step(s, obs, now).Store {
					writes[e.Kind]++
				}
			}
			if writes[policy.KindMove] > 20 {
				t.Errorf("%s, %d %% alive: %v in an hour", steer, alive, writes)
			}
		}
	}
}
