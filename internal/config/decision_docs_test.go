package config

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

// TestDecisionDefaults compares the defaults that docs/how-it-decides.md names with those of the parser.
func TestDecisionDefaults(t *testing.T) {
	text, err := os.ReadFile("../../docs/how-it-decides.md")
	if err != nil {
		t.Fatal(err)
	}
	doc := strings.Join(strings.Fields(string(text)), " ")
	files := fstest.MapFS{
		"pharos.yaml": {Data: []byte(`
node: {name: a1}
sites: {city-a: {metro: city}}
nodes: {a1: {site: city-a}}
services:
  shop: {names: [www.shop.example], check: {tcp: {port: 443}}, endpoints: [{site: city-a, address: 192.0.2.1}]}
dns: {zones: [{name: shop.example, file: shop.zone}]}
`)},
		"shop.zone": {Data: []byte("@ 60 IN SOA ns1 root 1 60 60 60 60\n@ 60 IN NS ns1\nns1 60 IN A 192.0.2.9\n")},
	}
	set, _, err := Load("pharos.yaml", Options{Getenv: noEnv, FS: files})
	if err != nil {
		t.Fatal(err)
	}
	p, svc := set.Policy, set.Policy.Services[0]
	for _, target := range p.Targets {
		for _, want := range []string{
			fmt.Sprintf("`fall` failures in a row (default %d)", target.Fall),
			fmt.Sprintf("`rise` successes in a row (default %d)", target.Rise),
			fmt.Sprintf("`observers` nodes per site (default %d)", p.Observers),
			fmt.Sprintf("after `vote_ttl` (default %s)", inProse(p.VoteTTL)),
			fmt.Sprintf("`ttl` (%s) to `ttl_floor` (%s)", inProse(svc.TTL), inProse(svc.TTLFloor)),
			fmt.Sprintf("after it has been up for `hold` (%s)", inProse(svc.Return.Hold)),
			fmt.Sprintf("older than `rejoin_after` (%s)", inProse(p.RejoinAfter)),
		} {
			if !strings.Contains(doc, want) {
				t.Errorf("docs/how-it-decides.md lacks %q", want)
			}
		}
	}
	if len(p.Targets) != 1 {
		t.Errorf("found %d targets, expected 1", len(p.Targets))
	}
}

// inProse returns a duration as the documentation writes it, such as "5 min".
func inProse(d time.Duration) string {
	if d >= time.Minute {
		return fmt.Sprintf("%d min", d/time.Minute)
	}
	return fmt.Sprintf("%d s", d/time.Second)
}
