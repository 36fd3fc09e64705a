package main

import "testing"

func TestZoneWithoutWatchedSecondaries(t *testing.T) {
	const want = "No secondary has addresses, so none gets NOTIFY or is watched.\n"
	if found := printed(func(p *page) { p.secondaryTable(nil, noon) }); found != want {
		t.Errorf("found %q, expected %q", found, want)
	}
}
