package database

import (
	"errors"
	"strings"
	"testing"
)

func TestOnlyWriter(t *testing.T) {
	primary := func(name string) observation {
		return observation{Writer: Writer{name + ".dsn", name}, writable: true, serverID: name}
	}
	replica := func(name, source string) observation {
		return observation{Writer: Writer{name + ".dsn", name}, serverID: name, sourceID: source}
	}
	fenced, lost := replica("a", ""), observation{Writer: Writer{DSNFile: "b.dsn"}, err: errors.New("no response in time")}
	for name, c := range map[string]struct {
		members []observation
		want    string // the file of the writer, or the beginning of the error
	}{
		"former primary first":      {[]observation{fenced, primary("b")}, "b.dsn"},
		"two DSNs of one server":    {[]observation{primary("a"), primary("a")}, "a.dsn"},
		"lost replica":              {[]observation{primary("a"), lost, replica("c", "a")}, "a.dsn"},
		"relay that is no member":   {[]observation{primary("a"), replica("c", "relay")}, "a.dsn"},
		"two primaries":             {[]observation{primary("a"), primary("b")}, "the servers of a.dsn and b.dsn both accept writes"},
		"fence":                     {[]observation{fenced, replica("b", "a")}, "no member accepts writes"},
		"fence and a lost member":   {[]observation{fenced, lost}, "no reachable member accepts writes: b.dsn: no response"},
		"replica of a lost primary": {[]observation{primary("a"), lost, replica("c", "b")}, "the server of a.dsn accepts writes, but that of c.dsn"},
	} {
		w, err := onlyWriter(c.members)
		got := w.DSNFile
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: found %q, want %q", name, got, c.want)
		}
	}
}
