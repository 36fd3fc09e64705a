package report

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
)

// Format 2 is the page of a group: a summary, and the sections of format 1 for each run. Once it is released, no
// change may alter its output.

// member2 has the fields of plan.Run that format 2 adds.
type member2 struct {
	Group struct {
		Name, ID string
		Plans    []string
	}
	NotAwaited []string `json:"not_awaited"`
	Confirmed  []struct{ Group string }

	run run1
}

func decodeMember2(e entry) (m member2, err error) {
	m.run, err = decodeRun1(e)
	if err == nil {
		err = json.Unmarshal(e.Entry.Value, &m)
	}
	if err == nil && (m.run.Drill != nil || !slices.Contains(m.Group.Plans, m.run.Plan)) {
		err = fmt.Errorf("found %s, expected a run of a group", m.run.ID)
	}
	return m, err
}

func (m member2) position() int { return slices.Index(m.Group.Plans, m.run.Plan) }

func renderFormat2(cluster string, entries []entry) ([]byte, error) {
	members := make([]member2, len(entries))
	for i, e := range entries {
		m, err := decodeMember2(e)
		members[i] = m
		if err != nil {
			return nil, err
		}
		if first := members[0].Group; m.Group.ID != first.ID || !slices.Equal(m.Group.Plans, first.Plans) || i > 0 && m.position() <= members[i-1].position() {
			return nil, fmt.Errorf("found %s, expected the next run of %s", m.run.ID, first.ID)
		}
	}
	var p page1
	p.groupSummary2(cluster, members)
	for _, m := range members {
		r, outcome := m.run, m.run.outcome()
		p.printf("<h1>%s: <span class=\"%s\">%s</span></h1>\n", r.ID, outcome.class, outcome.text)
		p.facts(cluster, r)
		p.table("Goals and results", []string{"Objective", "Goal", "Result", "Verdict"}, r.results())
		p.restores(r)
		p.steps(r)
		for i, c := range m.Confirmed {
			if c.Group != "" {
				r.Confirmed[i].Method = "The plan moves as a part of " + c.Group + when1(r.Confirmed[i].Method != "", ". "+r.Confirmed[i].Method)
			}
		}
		p.confirmations(r)
	}
	p.signatures(entries)
	p.WriteString("</body>\n</html>\n")
	return p.Bytes(), nil
}

// groupSummary2 begins the page. A run that was removed from the file shows as missing.
func (p *page1) groupSummary2(cluster string, members []member2) {
	group, kind := members[0].Group, members[0].run.Kind
	p.printf(`<!DOCTYPE html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="pharos-report" content="format 2, cluster %s">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Report of %s %s</title>
`, cluster, kind, group.ID)
	p.WriteString("<style>\n" + style1 + "h1 ~ h1 { margin-top: 3rem; break-before: page }\n</style>\n</head>\n<body>\n")
	var rows [][]cell1
	moved := 0
	for _, name := range group.Plans {
		i := slices.IndexFunc(members, func(m member2) bool { return m.run.Plan == name })
		if i < 0 {
			rows = append(rows, []cell1{text1(name), verdict1("missing"), short1("-"), short1("-"), text1("")})
			continue
		}
		r := members[i].run
		if !r.Moved.IsZero() {
			moved++
		}
		remark := cmp.Or(r.Problem, when1(len(members[i].NotAwaited) > 0, "an operator has ended its wait for "+list1(members[i].NotAwaited)))
		rows = append(rows, []cell1{text1(name), r.outcome(), short1(cmp.Or(time1(r.Moved), "-")), r.results()[0][3], text1(remark)})
	}
	p.printf("<h1>Report of %s %s of group %s: %s of %s plans moved</h1>\n", kind, group.ID, group.Name, fmt.Sprint(moved), fmt.Sprint(len(group.Plans)))
	p.table("Plans", []string{"Plan", "State", "Moved", "RTO", "Remark"}, rows)
}
