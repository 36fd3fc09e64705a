package config

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const threeSites = `node: {name: a1}
sites:
  a: {metro: city}
  b: {metro: city}
  r: {metro: far, role: standby}
nodes:
  a1: {site: a, roles: [dns, probe, plan]}
  b1: {site: b, roles: [dns, probe, plan]}
  r1: {site: r, roles: [dns, probe, plan]}
dns: {zones: [{name: example., file: zone}]}
`

// sameServices fails unless two configurations have the same services, checks and plans.
func sameServices(t *testing.T, short, long string) {
	t.Helper()
	parts := func(text string) []any {
		s := loadText(t, text, Options{})
		all := []any{s.Policy.Sites, s.Policy.Services, s.Targets}
		for _, p := range s.Plans.Plans {
			all = append(all, p.Services, len(p.Databases))
		}
		return all
	}
	if diff := cmp.Diff(parts(long), parts(short), cmp.Comparer(same)); diff != "" {
		t.Errorf("settings differ (-written out +with defaults):\n%s", diff)
	}
}

func TestFortyServicesInSixtyLines(t *testing.T) {
	const endpoints = `  endpoints:
    - {site: a, address: 203.0.113.10}
    - {site: b, address: 203.0.113.20}
    - {site: r, address: 198.51.100.10}
`
	const check = `check: {http: {url: "https://{address}/healthz"%s}, rise: 3}`
	const plan = "plans: {to-remote: {from: [a, b], to: r, services: %s}}\n"
	short := threeSites + "defaults:\n  ttl: 5s\n  " + fmt.Sprintf(check, "") + "\n" + endpoints + "services:\n"
	long := threeSites + "services:\n"
	var names []string
	for i := range 40 {
		name := fmt.Sprint("app", i)
		names = append(names, name)
		short += fmt.Sprintf("  %s: {names: [%[1]s.example.], check: {http: {host: %[1]s.example}}}\n", name)
		long += fmt.Sprintf(" %s:\n  names: [%[1]s.example.]\n  ttl: 5s\n  ", name) + fmt.Sprintf(check, ", host: "+name+".example") + "\n" + endpoints
	}
	short += fmt.Sprintf(plan, "all")
	long += fmt.Sprintf(plan, "["+strings.Join(names, ", ")+"]")
	if lines := strings.Count(short, "\n"); lines > 60 {
		t.Errorf("%d lines, want at most 60", lines)
	}
	sameServices(t, short, long)
}

func TestAllServicesWithDatabase(t *testing.T) {
	const text = threeSites + `databases:
  db:
    engine: postgresql
    members:
      - {site: a, dsn_file: a, admin_dsn_file: a-admin}
      - {site: r, dsn_file: r, admin_dsn_file: r-admin}
services:
  db: {names: [db.example.], follows: {database: db}, endpoints: [{site: a, address: 10.1.0.1}, {site: r, address: 10.9.0.1}]}
  shop: {names: [shop.example.], endpoints: [{site: a, address: 192.0.2.1}, {site: r, address: 192.0.2.2}]}
plans: {away: {from: a, to: r, services: all}}
`
	sameServices(t, text, strings.Replace(text, "services: all", "services: [db, shop]", 1))
	needed := text + "defaults: {needs: {databases: [db]}}\n"
	sameServices(t, needed, strings.Replace(needed, "services: all", "services: [shop]", 1))
}

func TestDefaults(t *testing.T) {
	const (
		at       = "endpoints: [{site: a, address: 192.0.2.1}]"
		atAll    = "endpoints: [{site: a, address: 192.0.2.1}, {site: b, address: 192.0.2.2}]"
		needs    = "needs: {databases: [db]}"
		database = "databases: {db: {engine: postgresql, members: [{site: a, dsn_file: a}, {site: b, dsn_file: b}]}}\n"
	)
	for name, c := range map[string]struct{ defaults, own, want string }{
		"own value":      {"ttl: 5s, ttl_floor: 1s", "ttl: 9s", "ttl: 9s, ttl_floor: 1s"},
		"own list":       {`check: {http: {url: "http://x/", expect: [200, 204]}}`, "check: {http: {expect: 301}}", `check: {http: {url: "http://x/", expect: 301}}`},
		"own header":     {`check: {http: {url: "http://x/", headers: {A: x, B: x}}}`, "check: {http: {headers: {a: z}}}", `check: {http: {url: "http://x/", headers: {a: z, B: x}}}`},
		"other kind":     {`check: {http: {url: "http://x/"}, rise: 2}`, "check: {tcp: {port: 25}}", "check: {tcp: {port: 25}, rise: 2}"},
		"other steering": {"steer: weighted, pick_by: client", "steer: failover", "steer: failover"},
		"no order":       {"order: roles", "steer: active-active", "steer: active-active"},
		"other return":   {"return: {policy: ramp, over: 1m}", "return: {policy: hold}", "return: {policy: hold}"},
		"hold":           {"return: {hold: 1m}", "ttl: 9s", "ttl: 9s, return: {hold: 1m}"},
		"manual return":  {"return: {hold: 1m}", needs, needs},
		"short ttl":      {"ttl: 30s, ttl_floor: 5s", "ttl: 1s", "ttl: 1s"},
		"short interval": {"check: {icmp: {}, interval: 9s, timeout: 3s, jitter: 2s}", "check: {interval: 1s}", "check: {icmp: {}, interval: 1s}"},
		"no TLS":         {`check: {http: {url: "https://x/", tls: {server_name: x}}}`, `check: {http: {url: "http://x/"}}`, `check: {http: {url: "http://x/"}}`},
		"no authority":   {"check: {tcp: {port: 1, tls: {ca_file: ca}}}", "check: {tcp: {tls: {skip_verify: true}}}", "check: {tcp: {port: 1, tls: {skip_verify: true}}}"},
		"no defaults":    {"ttl: 5s, check: {icmp: {}}", "defaults: false", "ttl: 10s"},
		"database":       {`ttl: 30s, steer: failover, check: {http: {url: "http://x/"}}`, "follows: {database: db}", "follows: {database: db}"},
	} {
		t.Run(name, func(t *testing.T) {
			service := func(keys string) string {
				return threeSites + database + "services: {s: {names: [s.example.], " + atAll + ", " + keys + "}}\n"
			}
			sameServices(t, service(c.own)+"defaults: {"+c.defaults+"}\n", service(c.want))
		})
	}
	t.Run("weights, without sites", func(t *testing.T) {
		const zone = "dns: {zones: [{name: example., file: zone}]}\n"
		const weighted = "endpoints: [{address: 192.0.2.1, weight: 3}]"
		sameServices(t,
			zone+"defaults: {"+weighted+"}\nservices: {s: {names: [s.example.]}, w: {names: [w.example.], steer: weighted}}",
			zone+"services: {s: {names: [s.example.], endpoints: [{address: 192.0.2.1}]}, w: {names: [w.example.], steer: weighted, "+weighted+"}}")
	})
	t.Run("too large", func(t *testing.T) {
		var services strings.Builder
		for i := range 1500 {
			fmt.Fprintf(&services, "s%d: {}, ", i)
		}
		_, err := tryLoadText("defaults: {"+at+", x: ["+strings.Repeat("1, ", 1500)+"1]}\nservices: {"+services.String()+"s: {}}", Options{})
		if err == nil || !strings.Contains(err.Error(), "expected at most 2000000 in all") {
			t.Errorf("error: %.200v", err)
		}
	})
}
