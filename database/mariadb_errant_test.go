package database

import "testing"

func TestGTIDHistory(t *testing.T) {
	last, err := parseBinlogState("0-1-100,0-3-250")
	if err != nil {
		t.Fatal(err)
	}
	h := gtidHistory{server: "3", last: last, start: GTIDs{{0, 1, 40}}}
	for _, tt := range []struct {
		name string
		gtid GTID
		want bool
	}{
		{"the last transaction before the promotion", GTID{0, 1, 100}, true},
		{"the former primary wrote later", GTID{0, 1, 101}, false},
		{"the primary wrote later", GTID{0, 3, 251}, true},
		{"a replica wrote in its own domain", GTID{7, 2, 1}, false},
		{"a replica wrote in the common domain", GTID{0, 2, 200}, false},
		{"a replica was the primary before the copy", GTID{0, 2, 30}, true},
	} {
		if got := h.Covers(GTIDs{tt.gtid}); got != tt.want {
			t.Errorf("%s: found %t, expected %t", tt.name, got, tt.want)
		}
	}
}
