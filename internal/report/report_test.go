package report

import (
	"bytes"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

var night = time.Date(2026, 12, 17, 3, 12, 0, 0, time.UTC)

func at(seconds float64) time.Time {
	return night.Add(time.Duration(seconds * float64(time.Second)).Round(time.Millisecond))
}

func keyOf(name string) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%-32s", "a test key: "+name))
}

func signer(node, key string, roles policy.NodeRoles) Signer {
	return Signer{"shop", policy.NodeID(node), keyOf(key).Public().(ed25519.PublicKey), roles}
}

var (
	allRoles = policy.NodeRoles{Plan: true, Replicate: true}
	edgeA    = signer("edge-a", "edge-a", allRoles)
	edgeR    = signer("edge-r", "edge-r", allRoles)
	newEdgeR = signer("edge-r", "new", allRoles)
	onlyDNS  = signer("ns", "ns", policy.NodeRoles{})
)

// replica starts a node with the key of its name, and with entries that edge-r may have signed.
func replica(t testing.TB, self policy.NodeID, signers []Signer, stored []*cluster.Sealed) *cluster.Replica {
	t.Helper()
	cfg := cluster.Config{
		Cluster: "shop", Self: self, Key: keyOf(string(self)), Members: map[policy.NodeID]cluster.Member{},
		Former: map[policy.NodeID][]ed25519.PublicKey{edgeR.Node: {edgeR.Key}},
	}
	for _, s := range signers {
		cfg.Members[s.Node] = cluster.Member{PublicKey: s.Key, Roles: s.Roles}
	}
	r, _, err := cluster.New(cfg, stored, night)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// record is the value of an entry.
type record struct {
	kind  policy.Kind
	key   string
	value any
}

func runRecord(r plan.Run) record { return record{policy.KindRun, r.ID, r} }

// sign returns records as edge-r signs them. With a witness, edge-r gets a new key afterwards.
func sign(t testing.TB, witness *Signer, records ...record) Evidence {
	t.Helper()
	var entries []policy.Entry
	for _, r := range records {
		value, err := json.Marshal(r.value)
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, policy.Entry{Kind: r.kind, Key: r.key, Value: value, Stamp: policy.Stamp{Wall: at(900).UnixMilli(), Node: edgeR.Node}})
	}
	r := replica(t, edgeR.Node, []Signer{edgeR}, nil)
	sealed, err := r.Seal(entries)
	if err != nil {
		t.Fatal(err)
	}
	if witness != nil {
		r = replica(t, witness.Node, []Signer{*witness, newEdgeR}, sealed)
	}
	e := Evidence{Cluster: "shop"}
	for _, s := range sealed {
		if witness != nil {
			s, _ = r.Get(s.Entry.EntryKey())
		}
		e.Entries = append(e.Entries, SignedEntry{s.Bytes(), r.Signer(s)})
	}
	return e
}

func render(t testing.TB, e Evidence) []byte {
	t.Helper()
	page, err := Render(e)
	if err != nil {
		t.Fatal(err)
	}
	return page
}

func step(name plan.Step, from, to float64, evidence string) plan.StepRecord {
	return plan.StepRecord{Step: name, Result: "ok", Evidence: evidence, Started: at(from), Ended: at(to)}
}

func failover() plan.Run {
	orders := plan.Instance{Object: "orders", Site: "city-a"}
	return plan.Run{
		ID: "to-remote-7f3a", Plan: "to-remote", Kind: plan.Failover, Reason: "INC-12: fire in Zürich",
		Services: []policy.ServiceID{"shop"},
		Author:   "alice", From: []policy.SiteID{"city-a", "city-b"}, To: "remote", Databases: []string{"orders"}, Datasets: []string{"photos"},
		State: plan.Done, Started: at(300), Ended: at(900), Blocked: at(330), Moved: at(335),
		Outage: plan.Outage{Failed: at(8), Detected: at(14), TTL: 2 * time.Second, Goal: 15 * time.Minute},
		Steps: []plan.StepRecord{
			step(plan.StepCheck, 300, 330, "no obstacles"),
			step(plan.StepFence, 330, 330.3, "orders accepts no writes at city-a, city-b"),
			step(plan.StepPromote, 331, 332, "orders accepts writes at remote"),
			step(plan.StepRedirect, 334, 335, "3 of 3 nodes answer shop with remote"),
			step(plan.StepProtect, 335, 900, "orders, photos copied from remote"),
		},
		Confirmed: []plan.Confirmation{{
			Author: "cert:bob", At: at(329),
			Losses:     []policy.Loss{policy.LossBetween("orders", at(6), at(8), 5*time.Second), policy.LossBetween("photos", at(-112), at(8), time.Minute)},
			Statements: []plan.Statement{{Instance: orders}}, Lost: []policy.SiteID{"city-a"},
		}},
		RealLosses: []plan.RealLoss{{Instance: orders, Primary: "remote", Transactions: "0/4065A40 to 0/4065F00"}},
	}
}

func switchover() plan.Run {
	r := failover()
	r.Kind, r.Confirmed, r.RealLosses, r.Searched = plan.Switchover, nil, nil, r.Databases
	return r
}

func changed(r plan.Run, change func(*plan.Run)) plan.Run {
	change(&r)
	return r
}

// visible returns the text of a page before its signed entries, with | between the cells.
func visible(page []byte) string {
	text, _, _ := strings.Cut(string(page), "<h2>Signed entries")
	return regexp.MustCompile(`(<[^>]*>)+`).ReplaceAllString(text, "|")
}

// example is a page, and texts that it must show.
type example struct {
	name    string
	records []record
	want    []string
}

func ofRun(name string, r plan.Run, want ...string) example {
	return example{name, []record{runRecord(r)}, want}
}

func examples() []example {
	return append(drillExamples(),
		ofRun("failover", failover(),
			"|Outage (RTO)|15m|5m29s from the first failed check at 2026-12-17 03:12:08 UTC, including a DNS TTL of 2s|met|",
			"|Data loss (RPO) of orders|5s|all changes since 2026-12-17 03:12:06 UTC.", "that is at most 2s|met|", "that is at most 2m|missed|",
			"orders at city-a has transactions that remote lacks", "|cert:bob|orders at city-a accepts no writes",
			"|2026-12-17 03:17:30 UTC|fence|ok|300ms|orders accepts no writes at city-a, city-b|"),
		ofRun("switchover", switchover(), "|7s from the fence", "|Blocked writes|none|2s|", "|no loss|none was found. Files of photos", "|met for databases|"),
		ofRun("stray", changed(switchover(), func(r *plan.Run) {
			r.Errant, r.Outage.Goal, r.Moved = []plan.Errant{failover().RealLosses[0].Errant}, 7*time.Second, at(335.001)
			r.Diverted, r.Elsewhere = true, map[policy.ServiceID][]policy.SiteID{"shop": {"far"}, "mail": nil}
		}), "|7s|7.1s from the fence", "healthy service|missed|", "0/4065F00). Files of photos", "are missing|missed|", "shop is at far instead of remote", "still gave other answers"),
		ofRun("skipped", changed(switchover(), func(r *plan.Run) {
			r.State, r.Steps = plan.Partial, append(r.Steps, plan.StepRecord{Step: plan.StepVerify, Result: "skipped", Started: at(333)})
		}), "healthy service|not known|", "|verify|skipped|"),
		ofRun("running", changed(switchover(), func(r *plan.Run) { r.State, r.Ended, r.Searched = plan.Running, time.Time{}, nil }),
			"|Ended|not yet", "has not been searched. Files", "are missing|not known|"),
		ofRun("rolled-back", changed(failover(), func(r *plan.Run) {
			r.State, r.Problem, r.Moved, r.Steps = plan.RolledBack, "aborted by bob", time.Time{}, r.Steps[:2]
			r.Sequence, r.DataLoss = []plan.Step{plan.StepCheck, plan.StepFence, plan.StepPromote}, true
		}), "has not moved the clients", "|not known|", "|promote|not begun|", "aborted by bob", "--break-glass data-loss"),
		ofRun("restore by a node that started in the outage", changed(repair(), func(r *plan.Run) { r.Outage.Detected = r.Started }),
			"|Outage (RTO)|1h|its start is not known"),
		ofRun("restore", repair(),
			"|Restore to|2026-12-17 02:12:00 UTC|", "|Datasets|photos, uploads, orders|", "|Blocked writes|none|2s|",
			"|Outage (RTO)|1h|3h0m2s from the fence (no failure was detected before)", "TTL of 2s|missed|",
			"|does not apply|all changes since 2026-12-17 02:12:00 UTC, the chosen time|-|",
			"|orders|vault|2026-12-17 01:12:00 UTC|2026-12-17 02:12:00 UTC|47.3 GB|in place. Last commit: 2026-12-17 02:11:59.8 UTC. Former data: /db.before. Warning: a gap|",
			"|0 B|prepared, and not known to be in place|", "|cert:bob|Warning: photos has only its latest state|",
			"Last known role: primary. But the server ran, and answered: denied. The server had to be stopped"),
		ofRun("rebuild", changed(failover(), func(r *plan.Run) {
			r.Restores = []plan.Restore{choice("uploads", time.Time{}, time.Time{})}
			r.Confirmed[0].Losses[1].Condition, r.Confirmed[0].Losses[1].Goal = policy.LossLastPoint, time.Hour
		}), "the last recovery point. If the source accepted no writes after 2026-12-17 03:12:08 UTC, that is at most 2m|met|", "|not chosen|-|-|not restored|"),
		ofRun("losses", changed(failover(), withAllLosses), "its start is not known", "never measured|not known|", "(of a later release)|not known|",
			"|Data loss (RPO) of donated|5s|all changes since 2026-12-17 03:12:07 UTC"),
	)
}

// repair returns a run that restores an earlier state of services whose checks pass.
func repair() plan.Run {
	r := failover()
	r.At, r.Outage.Goal, r.Moved, r.RealLosses = at(-3600), time.Hour, at(330+3*3600), nil
	r.Outage.Failed, r.Outage.Detected = time.Time{}, time.Time{}
	uploads, orders := choice("uploads", at(-7200), at(-7200)), choice("orders", at(-7200), r.At)
	uploads.Prepared.LastCommit = uploads.Point
	orders.Database, orders.Warning, orders.Installed, orders.Former = "orders", "a gap", true, "/db.before"
	orders.Prepared.LastCommit, orders.Prepared.Size, orders.Prepared.Warnings = at(-3600.2), 47260000000, []string{"a gap"}
	r.Restores = []plan.Restore{uploads, orders}
	r.Confirmed[0].Question = plan.Question{
		Warnings: []string{"photos has only its latest state"}, Method: r.Method(),
		Losses:     []policy.Loss{{Object: "orders", Condition: policy.LossEarlierTime, Since: r.At, Goal: time.Minute}},
		Statements: []plan.Statement{{Object: "orders", Site: "city-a", Role: "primary", Answer: "denied", Reopens: "repair-1"}},
	}
	return r
}

func withAllLosses(r *plan.Run) {
	rest := policy.LossBetween("donated", at(7), at(8), 5*time.Second)
	donated := policy.LossBetween("donated", at(0), at(8), 5*time.Second)
	donated.Rest, donated.Donor = &rest, "city-b"
	q := plan.Question{Losses: []policy.Loss{donated}}
	for _, c := range []policy.LossCondition{
		policy.LossIsPrimary, policy.LossNeverMeasured, policy.LossNeverCopied, policy.LossNoPrimary, policy.LossPrimaryWorks,
		policy.LossPrimaryAnswers, policy.LossServicesWork, policy.LossDiverged, policy.LossPromoted, policy.LossMoved, "of a later release",
	} {
		q.Losses = append(q.Losses, policy.Loss{Object: string(c), Condition: c, Since: at(0), Lag: time.Second, Goal: time.Minute, Sites: r.From[:1]})
	}
	r.Confirmed[0].Question, r.CaughtUp, r.Outage.Failed = q, []plan.Instance{{Object: "donated", Site: "city-b"}}, time.Time{}
	r.RealLosses = []plan.RealLoss{{Instance: r.CaughtUp[0], Primary: "remote"}, {Instance: r.CaughtUp[0], Error: "timeout"}}
}

func TestPages(t *testing.T) {
	for _, e := range examples() {
		page := render(t, sign(t, nil, e.records...))
		for _, want := range e.want {
			if !strings.Contains(visible(page), want) {
				t.Errorf("%s: found no %q in\n%s", e.name, want, visible(page))
			}
		}
	}
}

func TestPageOfAGroup(t *testing.T) {
	var records []record
	for _, name := range []string{"login", "shop"} {
		r := failover()
		r.ID, r.Plan, r.Group = name+"-7f3a", name, &plan.Membership{Name: "city", ID: "city-7f3a", Plans: []string{"login", "mail", "shop"}}
		r.Confirmed[0].Group = r.Group.ID
		records = append(records, runRecord(r))
	}
	evidence := sign(t, nil, records...)
	evidence.Group = true
	page := render(t, evidence)
	for _, want := range []string{"city-7f3a of group city: |2 of 3 plans have moved", "missing", "shop-7f3a", "The plan moves as a part of city-7f3a"} {
		if !strings.Contains(visible(page), want) {
			t.Errorf("found no %q in\n%s", want, visible(page))
		}
	}
	if v, err := Verify(page, []Signer{edgeR}); err != nil || !v.Verified || len(v.Entries) != 2 {
		t.Errorf("found %+v, %v", v, err)
	}
	relabeled := bytes.Replace(page, []byte("group, cluster"), []byte("other, cluster"), 1)
	if v, err := Verify(relabeled, []Signer{edgeR}); err != nil || v.Verified || len(v.Facts) == 0 {
		t.Errorf("found %+v, %v for another label, expected the signed facts", v.Entries, err)
	}
	for _, other := range []record{records[0], runRecord(failover())} {
		evidence.Entries[1] = sign(t, nil, other).Entries[0]
		if _, err := Render(evidence); err == nil {
			t.Errorf("the page has %s as its second run", other.key)
		}
	}
}

// An auditor is in another time zone than the node.
func TestPagesDoNotDependOnTheTimeZone(t *testing.T) {
	pages := words.Each(examples(), func(e example) []byte { return render(t, sign(t, nil, e.records...)) })
	defer func(zone *time.Location) { time.Local = zone }(time.Local)
	time.Local = time.FixedZone("Kathmandu", 345*60)
	for i, page := range pages {
		if v, err := Verify(page, []Signer{edgeR}); err != nil || !v.Verified {
			t.Errorf("%s: %s %v", examples()[i].name, v.Difference, err)
		}
	}
}

// The facts come from the entries, whatever the text of the page says.
func TestOtherPagesAreUnchecked(t *testing.T) {
	page := string(render(t, sign(t, nil, runRecord(failover()))))
	genuine, _ := Verify([]byte(page), []Signer{edgeR})
	otherVersion, err := os.ReadFile("testdata/other-version.html")
	if err != nil || !genuine.Verified {
		t.Fatalf("found %+v, %v", genuine, err)
	}
	for text, want := range map[string]string{
		string(otherVersion):                          "another version",
		strings.ReplaceAll(page, "\n", "\r\n"):        "CRLF",
		strings.Replace(page, ">missed<", ">met<", 1): `expected "`,
		page + "<p>Approved":                          "differs from its signed entries",
		page[:len(page)-3]:                            "differs from its signed entries",
	} {
		v, err := Verify([]byte(text), []Signer{edgeR})
		if err != nil || v.Verified || !strings.Contains(v.Difference, want) {
			t.Errorf("found %v, %q, %v, expected an unchecked page and %q", v.Verified, v.Difference, err, want)
		}
		if diff := cmp.Diff(genuine.Facts, v.Facts, cmp.AllowUnexported(Cell{})); diff != "" {
			t.Errorf("%s (-want +got):\n%s", want, diff)
		}
	}
}

func TestChangedBytesAreNotVerified(t *testing.T) {
	random, signers := rand.New(rand.NewPCG(1, 2)), []Signer{edgeA, edgeR}
	for _, witness := range []*Signer{nil, &edgeA} {
		evidence := sign(t, witness, runRecord(failover()))
		page := render(t, evidence)
		if v, err := Verify(page, signers); !v.Verified {
			t.Fatal(v.Difference, err)
		}
		expectNoticed := func(change string, i int, page []byte) {
			if v, _ := Verify(page, signers); v.Verified {
				t.Errorf("%s at byte %d is verified", change, i)
			}
		}
		for range 500 {
			i, other := random.IntN(len(page)), bytes.Clone(page)
			other[i] ^= 1 << random.IntN(7)
			expectNoticed("a changed bit", i, other)
		}
		for _, i := range []int{0, random.IntN(len(page)), len(page) - 1} {
			expectNoticed("a new line", i, slices.Insert(bytes.Clone(page), i, '\n'))
			expectNoticed("a deletion", i, slices.Delete(bytes.Clone(page), i, i+1))
		}
		// A forger would render the page again. The end of an entry has the parts that its author has not signed.
		for _, part := range [][]byte{evidence.Entries[0].Key, evidence.Entries[0].Sealed} {
			for i := max(0, len(part)-200); i < len(part); i++ {
				part[i] ^= 1
				if forged, err := Render(evidence); err == nil {
					if _, err := Verify(forged, signers); err == nil {
						t.Errorf("an entry that is forged at byte %d is accepted", i)
					}
				}
				part[i] ^= 1
			}
		}
	}
}

func TestSigners(t *testing.T) {
	with := func(s Signer, roles policy.NodeRoles) Signer { s.Roles = roles; return s }
	elsewhere := edgeR
	elsewhere.Cluster = "staging"
	for _, tc := range []struct {
		name    string
		witness *Signer
		signers []Signer
		want    string // a part of the error, or the whole name of the only witness
	}{
		{"the author", nil, []Signer{edgeA, edgeR}, ""},
		{"another cluster with the same keys", nil, []Signer{elsewhere}, `has cluster.name "staging"`},
		{"a key of another node", nil, []Signer{signer("edge-a", "edge-r", allRoles)}, "is not nodes.edge-r.public_key"},
		{"no key", nil, []Signer{{Cluster: "shop", Node: "edge-r", Roles: allRoles}}, "is not nodes.edge-r.public_key"},
		{"without the role", nil, []Signer{with(edgeR, policy.NodeRoles{Replicate: true})}, "does not have the role plan"},
		{"exposed", nil, []Signer{with(edgeR, policy.NodeRoles{Plan: true, Exposed: true})}, "is exposed"},
		{"a replaced or stolen key", nil, []Signer{edgeA, newEdgeR}, "another --config"},
		{"a replaced key with the former configuration", nil, []Signer{newEdgeR, edgeR}, ""},
		{"the role of another key", nil, []Signer{newEdgeR, with(edgeR, policy.NodeRoles{})}, "does not have the role plan"},
		{"countersigned", &edgeA, []Signer{edgeA, newEdgeR}, "edge-a"},
		{"countersigned for a removed node", &edgeA, []Signer{edgeA}, "edge-a"},
		{"countersigned without the role", &onlyDNS, []Signer{onlyDNS, newEdgeR}, "ns lacks the role"},
		{"the same with the former configuration", &onlyDNS, []Signer{onlyDNS, newEdgeR, edgeR}, ""},
		{"an unknown countersigner", &edgeA, []Signer{edgeR}, "does not match nodes.edge-a.public_key"},
	} {
		evidence := sign(t, tc.witness, runRecord(failover()))
		v, err := Verify(render(t, evidence), tc.signers)
		if rejected := strings.Contains(tc.want, " "); rejected != (err != nil) || rejected != (evidence.Check(tc.signers) != nil) {
			t.Errorf("%s: found the error %v, expected %q", tc.name, err, tc.want)
		} else if rejected && !strings.Contains(err.Error(), tc.want) || !rejected && string(v.Entries[0].Countersigner) != tc.want {
			t.Errorf("%s: found %+v, %v, expected %q", tc.name, v, err, tc.want)
		}
	}
}

func TestRejectionsNameTheCause(t *testing.T) {
	page := string(render(t, sign(t, nil, runRecord(failover()))))
	staging := sign(t, nil, runRecord(failover()))
	staging.Cluster = "staging"
	for text, want := range map[string]string{
		"":              "found no report",
		"\xff\xfe<\x00": "UTF-16",
		strings.Replace(page, "run, cluster", "group, cluster", 1): "expected a run of a group",
		strings.ReplaceAll(page, `"sealed"`, `"other"`):            "no signed entries",
		string(render(t, staging)):                                 "the entry was changed",
	} {
		if _, err := Verify([]byte(text), []Signer{edgeR, {"staging", edgeR.Node, edgeR.Key, allRoles}}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("found %v, expected %q", err, want)
		}
	}
}

// Nodes without the role plan may sign other kinds of entries, with any value.
func TestOtherEntriesAreNoRuns(t *testing.T) {
	run := failover()
	for _, records := range [][]record{
		{{policy.KindRunCommand, run.ID, run}},
		{{policy.KindRun, "another", run}},
		{runRecord(run), {policy.KindSent, run.ID, run}},
	} {
		if _, err := Render(sign(t, nil, records...)); err == nil {
			t.Errorf("found a page for %.80v", records)
		}
	}
}

func TestTextsAreEscaped(t *testing.T) {
	const hostile = "</td><script>x</script><a href=\"//x\">\u202e\x1b[2J\r<pre class=\"sealed\" title=\"ed25519:\">AA==</pre>"
	run := changed(failover(), func(r *plan.Run) {
		r.ID, r.Reason, r.Author, r.State, r.Steps[0].Result, r.Steps[0].Evidence = hostile, hostile, hostile, hostile, hostile, hostile
	})
	page := render(t, sign(t, nil, runRecord(run)))
	if found := regexp.MustCompile(`<script|<a |<link|<img|url\(|&#8238;|[^\n -~]`).Find(page); found != nil {
		t.Errorf("found %q in the page", found)
	}
	if v, err := Verify(page, []Signer{edgeR}); !v.Verified {
		t.Error(v.Difference, err)
	}
}
