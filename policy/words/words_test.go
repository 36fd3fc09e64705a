package words

import (
	"strings"
	"testing"
	"time"
)

func TestDurations(t *testing.T) {
	for _, tc := range []struct {
		d                         time.Duration
		duration, age, lag, exact string
	}{
		{-time.Second, "0ms", "0s", "0.0s", "-1s"},
		{0, "0ms", "0s", "0.0s", "0s"},
		{20 * time.Millisecond, "20ms", "0s", "0.1s", "20ms"},
		{3450 * time.Millisecond, "3s", "3s", "3.5s", "3.45s"},
		{95 * time.Second, "1m35s", "1m", "1m35s", "1m35s"},
		{10 * time.Minute, "10m", "10m", "10m", "10m"},
		{time.Hour, "1h", "1h", "1h", "1h"},
		{10*time.Hour + 10*time.Minute, "10h10m", "10h10m", "10h10m", "10h10m"},
		{51*time.Hour + time.Second, "2d3h", "2d3h", "2d3h", "51h0m1s"},
	} {
		got := [...]string{Duration(tc.d), Age(tc.d), Lag(tc.d), Exact(tc.d)}
		if want := [...]string{tc.duration, tc.age, tc.lag, tc.exact}; got != want {
			t.Errorf("%v: got %q, want %q", tc.d, got, want)
		}
	}
}

func TestPhrases(t *testing.T) {
	for _, tc := range []struct{ got, want string }{
		{Capital(""), ""},
		{Capital("état"), "État"},
		{Sentence("no quorum"), "No quorum."},
		{Sentence("no quorum."), "No quorum."},
		{Prefix(": ", ""), ""},
		{Prefix(": ", "down"), ": down"},
		{Count(0, "zone"), "0 zones"},
		{Count(1, "zone"), "1 zone"},
		{Thousands(1204000), "1,204,000"},
		{Bytes(512), "512 B"},
		{Bytes(3.14e9), "3.1 GB"},
		{And([]string{}), ""},
		{And([]string{"a"}), "a"},
		{And([]string{"a", "b"}), "a and b"},
		{Or([]string{"a", "b", "c"}), "a, b or c"},
	} {
		if tc.got != tc.want {
			t.Errorf("got %q, want %q", tc.got, tc.want)
		}
	}
}

func TestSuggest(t *testing.T) {
	known := []string{"failover", "active-active", "weighted", "nearest", "ttl", "ttl_floor"}
	for found, want := range map[string]string{
		"failvoer": "failover", "Failover": "failover", "fail-over": "failover", "active_active": "active-active",
		"wieghted": "weighted", "near": "", "tll": "ttl", "ttlfloor": "ttl_floor", "x": "", "": "", "round-robin": "",
		strings.Repeat("a", 1000): "",
	} {
		if got := Suggest(found, known); got != want {
			t.Errorf("Suggest(%.20q) = %q, want %q", found, got, want)
		}
	}
}

func TestOneLine(t *testing.T) {
	for text, want := range map[string]string{
		"a\nb\na\n":   "a; b",
		"Done.\nNext": "Done. Next",
		"failed:\n\t[::1]:5432 (db): dial tcp [::1]:5432: refused\n\t[::1]:5432 (db): dial tcp [::1]:5432: refused\n" +
			"\t10.1.0.5:5432 (db): dial tcp 10.1.0.5:5432: refused": "failed: [::1]:5432 (db): dial tcp [::1]:5432: refused (also 10.1.0.5:5432)",
	} {
		if got := OneLine(text); got != want {
			t.Errorf("found %q, expected %q", got, want)
		}
	}
	if got := And([]string{"city-a", "city-b", "city-a"}); got != "city-a and city-b" {
		t.Errorf("found %q, expected each site once", got)
	}
}
