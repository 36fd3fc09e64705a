package database

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestCurrentPrimary(t *testing.T) {
	primary := func(name string) Observed {
		return Observed{Name: name + ".dsn", ID: name, Primary: true, serverID: name}
	}
	replica := func(name, source string) Observed {
		return Observed{Name: name + ".dsn", ID: name, serverID: name, sourceID: source}
	}
	fenced, lost := replica("a", ""), Observed{Name: "b.dsn", Err: errors.New("no response in time")}
	const none, ambiguous = "*database.NoPrimaryError: ", "*database.AmbiguousError: "
	for name, c := range map[string]struct {
		members []Observed
		want    string // the name of the primary, or the type and the beginning of the error
	}{
		"former primary first":      {[]Observed{fenced, primary("b")}, "b.dsn"},
		"two DSNs of one server":    {[]Observed{primary("a"), primary("a")}, "a.dsn"},
		"lost replica":              {[]Observed{primary("a"), lost, replica("c", "a")}, "a.dsn"},
		"relay that is no member":   {[]Observed{primary("a"), replica("c", "relay")}, "a.dsn"},
		"lost former primary":       {[]Observed{{Name: "a", Primary: true, Err: lost.Err}, {Name: "b", Primary: true}}, "b"},
		"two primaries":             {[]Observed{primary("a"), primary("b")}, ambiguous + "the servers of a.dsn and b.dsn both accept writes"},
		"two primaries without IDs": {[]Observed{{Name: "a", Primary: true}, {Name: "b", Primary: true}}, ambiguous + "the servers of a and b both"},
		"replica of a lost primary": {[]Observed{primary("a"), lost, replica("c", "b")}, ambiguous + "the server of a.dsn accepts writes, but that of c.dsn"},
		"fence":                     {[]Observed{fenced, replica("b", "a")}, none + "no member accepts writes"},
		"fence and a lost member":   {[]Observed{fenced, lost}, none + "no reachable member accepts writes: b.dsn: no response"},
		"no members":                {nil, none},
	} {
		p, err := CurrentPrimary(c.members)
		got := p.Name
		if err != nil {
			got = fmt.Sprintf("%T: %v", err, err)
		}
		if !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: found %q, want %q", name, got, c.want)
		}
	}
}
