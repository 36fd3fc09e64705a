package config

import (
	"fmt"
	"os"
	"testing"
	"testing/fstest"
)

// A target that services share has the names of them all, also with a check_address or a host.
func TestNamesForRedirects(t *testing.T) {
	base, err := os.ReadFile("testdata/base.yaml")
	if err != nil {
		t.Fatal(err)
	}
	const text = `
include: base.yaml
defaults:
  check: {http: {url: "http://{address}/", follow_redirects: 1}}
services:
  a: {names: [a.shop.example.], endpoints: [{site: city-a, address: 203.0.113.1, check_address: 10.1.8.1}]}
  b: {names: [b.shop.example.], endpoints: [{site: city-a, address: 10.1.8.1}, {site: city-b, host: lb.example}]}
`
	s, _, err := Load("pharos.yaml", Options{Getenv: noEnv, FS: fstest.MapFS{"base.yaml": {Data: base}, "pharos.yaml": {Data: []byte(text)}}})
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]string{"resolved": fmt.Sprint(s.Hosts.Endpoints[0].Target.Names)}
	for _, target := range s.Targets {
		found[target.Label] = fmt.Sprint(target.Names)
	}
	const common = "{[shop.example.] [a.shop.example. b.shop.example.] "
	for label, want := range map[string]string{
		"http 10.1.8.1":   common + "[a.shop.example. b.shop.example.] [203.0.113.1 10.1.8.1]}",
		"http lb.example": common + "[b.shop.example.] [10.1.8.1]}",
		"resolved":        common + "[b.shop.example.] [10.1.8.1]}",
		"icmp 192.0.2.1":  "{[] [] [] []}",
	} {
		if found[label] != want {
			t.Errorf("%s: found %s, expected %s", label, found[label], want)
		}
	}
}
