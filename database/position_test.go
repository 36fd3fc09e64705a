package database

import "testing"

func TestCovers(t *testing.T) {
	gtids := func(text string) Position {
		p, err := parseGTIDs(text)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	for _, tc := range []struct {
		name string
		a, b Position
		want bool
	}{
		{"same WAL position", WAL{1, 100}, WAL{1, 100}, true},
		{"later", WAL{1, 101}, WAL{1, 100}, true},
		{"earlier", WAL{1, 99}, WAL{1, 100}, false},
		{"written since a promotion", WAL{1, 200}, WAL{2, 100}, false},
		{"written before a promotion", WAL{2, 200}, WAL{1, 100}, true},
		{"same GTID", gtids("0-1-5"), gtids("0-1-5"), true},
		{"later GTID of another server", gtids("0-2-6"), gtids("0-1-5"), true},
		{"same number on another server", gtids("0-2-5"), gtids("0-1-5"), false},
		{"a domain is missing", gtids("0-1-5"), gtids("0-1-5,1-1-1"), false},
		{"another domain is behind", gtids("0-1-5,1-1-1"), gtids("0-1-5,1-1-2"), false},
		{"nothing was written yet", gtids(""), gtids(""), true},
		{"different engines", gtids("0-1-5"), WAL{1, 1}, false},
	} {
		if got := tc.a.Covers(tc.b); got != tc.want {
			t.Errorf("%s: %s covers %s: found %v, expected %v", tc.name, tc.a, tc.b, got, tc.want)
		}
	}
}

func TestParsePositions(t *testing.T) {
	for text, want := range map[string]string{"0-1-5, 1-1-7,0-2-6": "0-2-6,1-1-7", "": "", "0-1": "error", "0-1-x": "error", "0--1-5": "error"} {
		p, err := parseGTIDs(text)
		if got := p.String(); err == nil && got != want || err != nil && want != "error" {
			t.Errorf("%q: found %q, %v, expected %q", text, got, err, want)
		}
	}
	for text, want := range map[string]uint64{"0/3000148": 0x3000148, "A/1": 0xa00000001, "": 0, "1": 0, "0/x": 0} {
		if got, err := parseLSN(text); got != want || (err != nil) != (want == 0) {
			t.Errorf("%q: found %x, %v, expected %x", text, got, err, want)
		}
	}
}

func TestStandbyName(t *testing.T) {
	for conninfo, want := range map[string]string{
		"": "cluster", "host=a fallback_application_name=b sslmode=prefer": "b", "application_name=c fallback_application_name=b": "c",
		"application_name=city b's fallback_application_name=b": "city b's", `application_name='b\'s x=1' port=1`: "b's x=1",
	} {
		if got := standbyName(conninfo, "cluster"); got != want {
			t.Errorf("%q: found %q, expected %q", conninfo, got, want)
		}
	}
}
