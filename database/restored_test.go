package database

import "testing"

func TestBranched(t *testing.T) {
	for state, want := range map[string]string{
		"":            "0-2-1000",
		"0-1-7,1-2-3": "0-1-7,1-2-3,0-2-1000",
		"0-2-9":       "0-2-1000",
		"0-3-3000":    "0-3-3000,0-2-3001", // the clock of this server is behind
	} {
		before, err := parseGTIDs(state)
		if got := branched(before, GTID{0, 2, 1000}).String(); err != nil || got != want {
			t.Errorf("%q: found %q, %v, expected %q", state, got, err, want)
		}
	}
}
