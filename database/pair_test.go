package database

import (
	"strings"
	"testing"
)

func TestNamesSeveral(t *testing.T) {
	for names, want := range map[string]bool{
		``: false, `b`: false, `"city-b"`: false, onlyStandby(`a, "b" *`): false,
		`*`: true, `"*"`: true, `ANY 1 (*)`: true, `b, remote`: true, `ANY 1 ("city-b", "remote")`: true,
	} {
		if found := namesSeveral(names); found != want {
			t.Errorf("%s: found %t, expected %t", names, found, want)
		}
	}
}

func TestWithDefaults(t *testing.T) {
	defaults := []setting{{"keepalives_idle", "1"}, {"tcp_user_timeout", "5000"}}
	for conninfo, want := range map[string]string{
		"host=a application_name='city b'":            "host=a application_name='city b' keepalives_idle=1 tcp_user_timeout=5000",
		"host=a tcp_user_timeout=9":                   "host=a tcp_user_timeout=9 keepalives_idle=1",
		"host=a keepalives_idle=7 tcp_user_timeout=9": "",
		"host=a password=secret":                      "",
		"postgresql://a/":                             "",
	} {
		if found, changed := withDefaults(conninfo, defaults); changed != (want != "") || changed && found != want {
			t.Errorf("%s: found %q, %t, expected %q", conninfo, found, changed, want)
		}
	}
}

func TestNamesForWhichNoPrimaryCanWait(t *testing.T) {
	for name, want := range map[string]int{"City-B": 0, strings.Repeat("b", 63): 0, strings.Repeat("b", 64): 1, "zürich": 1, "15/main": 1} {
		if got := nameObstacles(name); len(got) != want {
			t.Errorf("%s: found %q, expected %d obstacles", name, got, want)
		}
	}
}
