package database

import (
	"strings"
	"testing"
)

func parseRules(text string) []AccessRule {
	rules := []AccessRule{}
	for line := range strings.SplitSeq(text, ";") {
		f := strings.Fields(line)
		rules = append(rules, AccessRule{f[0], f[1], f[2], strings.TrimPrefix(f[3], "-"), f[4]})
	}
	return rules
}

func TestRejectedRules(t *testing.T) {
	const shop = "host shop shop 10.1.0.0/24 md5"
	for _, tc := range []struct {
		name, source, target string
		rejected             bool
	}{
		{"the same", shop, shop, false},
		{"a wider rule", shop, "host all all 10.0.0.0/8 scram-sha-256", false},
		{"no password", shop, "host all all all trust", false},
		{"a smaller network", shop, "host shop shop 10.1.0.0/25 md5", true},
		{"another family", shop, "host all all ::/0 md5", true},
		{"another user", shop, "host shop wiki all md5", true},
		{"another database", shop, "host wiki shop all md5", true},
		{"only with TLS", shop, "hostssl all all all md5", true},
		{"another method", shop, "host all all all cert", true},
		{"rejected first", shop, "host all shop all reject;" + shop, true},
		{"rejected by both", "host all shop all reject;" + shop, "local all all - peer", false},
		{"a socket", "local shop shop - md5", "host all all all md5", true},
		{"replication", "host replication all 10.2.0.20/32 md5", "host replication all 10.1.0.20/32 md5", false},
	} {
		if found := rejectedRules(parseRules(tc.source), parseRules(tc.target)); (len(found) > 0) != tc.rejected {
			t.Errorf("%s: found %q, expected rejected rules: %t", tc.name, found, tc.rejected)
		}
	}
}

func TestHostLacks(t *testing.T) {
	source := Host{
		Modules: []string{"extension a 2", "extension b 1"},
		Used:    []string{"extension a 2", "extension a 2"}, // in two databases
		Access:  parseRules("host all all all md5"),
	}
	older := Host{Modules: []string{"extension a 1"}, Access: source.Access}
	if found := older.Lacks(source, "city-a"); len(found) != 1 || !strings.Contains(found[0].Cause(), "city-a has (extension a 2)") {
		t.Errorf("found %q, expected only the version that a database uses", found)
	}
	if found := (Host{}).Lacks(source, "city-a"); found != nil {
		t.Errorf("found %q, expected nothing for a server that was not read", found)
	}
}

func TestExtensionThatIsNewerThanItsPackage(t *testing.T) {
	for version, want := range map[string]bool{"2.10.1": true, "3": true, "2.9.3": false, "2.1": false, "unpackaged": false} {
		var found Review
		pgControl{}.extensions(&found, offered{"timescaledb": {"2.8.0", "2.9.3"}}, "shop", `{"timescaledb": "`+version+`"}`)
		if warned := len(found.Risks) > 0; warned != want {
			t.Errorf("%s: found %v, expected a risk: %t", version, found.Risks, want)
		}
	}
}
