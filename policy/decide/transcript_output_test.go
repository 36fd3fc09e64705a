package decide

import (
	"net/netip"
	"time"

	"github.com/scloudstack/pharos/policy"
)

func (s *story) answers() {
	for _, name := range s.state.names() {
		a := s.state.rev.Answers[name]
		s.say("  %s %d %s", name, a.TTL, s.state.answerText(a))
	}
}

func (s *story) status() {
	st := s.state.Status(s.now)
	if st.Isolated != "" {
		s.say("isolated: %s", st.Isolated)
	}
	if st.WaitingForPeers != "" {
		s.say("held: %s", st.WaitingForPeers)
	}
	if st.Quorum != "" {
		s.say("%s", st.Quorum)
	}
	for _, m := range st.Members {
		if len(st.Members) > 1 {
			s.say("node %s %s reachable=%v isolated=%v waiting=%v moves=%v revision=%d same=%v/%v/%v", m.Node, m.Site, m.Reachable, m.Isolated, m.WaitingForPeers, m.MakesMoves,
				m.Revision, m.SameAnswers, m.SameConfig, m.SameZones)
		}
	}
	for _, b := range st.Blocks {
		s.say("block %s/%s until %s by %s", b.Node, b.Site, b.Expires.UTC().Format(time.TimeOnly), b.Author)
	}
	for _, site := range st.Sites {
		s.say("site %s %s: %s drained=%v lost=%v loss=%.2f fall=%d", site.Site, site.Role, site.Health, site.Drained, site.Lost, site.Loss, site.Fall)
	}
	for _, sv := range st.Services {
		s.say("service %s %s metro=%s move=%d none_up=%v", sv.Service, sv.Steer, sv.ActiveMetro, sv.Move, sv.NoneUp)
		for _, ep := range sv.Endpoints {
			s.say("  endpoint %s %v %s (%s) candidate=%v%s in_set=%v", ep.Endpoint, ep.Sites, ep.HealthText(), ep.Detail, ep.Eligible, paren(ep.Why), ep.InSet)
			for _, at := range ep.BySite {
				s.say("    %s at %s, checks: %d", at.Health, at.Site, len(at.Targets))
			}
		}
		for _, n := range sv.Names {
			s.say("  name %s %d %s by %s", n.Name, n.TTL, n.Answer, n.Rule)
		}
		for _, w := range sv.Waiting {
			s.say("  waiting %s until %s: %s", w.Endpoint, untilText(w), w.Why)
		}
	}
	for _, v := range st.Overrides {
		s.say("override %s by %s names=%v misses=%q expired=%v suspended=%v problem=%q", v.Key, v.Author, v.Names, v.Exceptions, v.Expired, v.Suspended, v.Problem)
	}
	for _, d := range st.Drains {
		s.say("drain %s by %s age=%v suspended=%v", d.Key, d.Author, d.Age, d.Suspended)
		if d.Problem != "" {
			s.say("  no effect: %s", d.Problem)
		}
	}
	for _, g := range st.Gates {
		s.say("gate %s open=%v", g.Gate, g.Open)
	}
	for _, c := range st.Conflicts {
		s.say("conflict %s %s: %s stays, %s is lost", c.Kind, c.Key, c.Winner, c.Loser)
	}
	for _, o := range st.Suspended {
		s.say("suspended %s %s: %s", o.Kind, o.Key, o.Why)
	}
}

func untilText(w policy.WaitStatus) string {
	if len(w.Datasets) > 0 {
		return "a copy"
	}
	if w.Until.IsZero() {
		return "a return order"
	}
	return w.Until.Format(time.TimeOnly)
}

func paren(text string) string {
	if text == "" {
		return ""
	}
	return " (" + text + ")"
}

func (s *story) explain(f []string) {
	q := policy.Query{Name: f[0]}
	if len(f) > 1 {
		q.Client = netip.MustParseAddr(f[1])
	}
	ex, err := s.state.Explain(q, s.now)
	if err != nil {
		s.say("error: %v", err)
		return
	}
	s.say("%s answers %s, TTL %d (%s), rule %s, group %q", ex.Name, ex.Answer, ex.TTL, ex.TTLWhy, ex.Rule, ex.Group)
	for _, step := range ex.Steps {
		s.say("- %s", step)
	}
	if e := ex.Entry; e != nil && len(s.state.ix.nodes) > 1 {
		s.say("  rests on %s %s of %s", e.Kind, e.Key, e.Stamp.Node)
	}
	for _, c := range ex.Endpoints {
		mark := ""
		if c.InSet {
			mark = ", answered"
		}
		s.say("  candidate %s: %s (%s)%s%s", c.Endpoint, c.HealthText(), c.Detail, paren(c.Why), mark)
		for _, t := range c.Targets {
			for _, v := range t.Votes {
				for _, n := range v.Nodes {
					if len(s.state.ix.nodes) > 1 {
						s.say("    %s: %s says %s, %v old%s%s", v.Site, n.Node, n.State, n.Age, paren(n.Why), paren(n.Reason))
					}
				}
			}
		}
	}
}
