package zones

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

func TestAlarms(t *testing.T) {
	zone, _, err := Parse("shop.example.", strings.NewReader("@ 60 SOA ns.example. root.example. 7 1 1 1 1\n@ 60 NS ns.example.\n"), "shop.zone", Options{})
	if err != nil {
		t.Fatal(err)
	}
	invalid := errors.New("shop.zone:3: invalid")
	hint := policy.Fault{Title: "www has hints", Effect: "remove them"}
	for _, tc := range []struct {
		loaded  Loaded
		overlay error
		hints   []policy.Fault
		want    string
	}{
		{loaded: Loaded{Zone: zone}},
		{loaded: Loaded{Err: invalid}, want: "zone-not-served shop.example. answers SERVFAIL: shop.zone:3: invalid"},
		{loaded: Loaded{Zone: zone, Err: invalid}, want: "zone-outdated shop.example. is served from its last good version (serial 7): shop.zone:3: invalid"},
		{loaded: Loaded{Zone: zone, Err: ErrRolledBack}, want: "zone-outdated shop.example. is served from an earlier version (serial 7): " + ErrRolledBack.Error()},
		{loaded: Loaded{Zone: zone, Err: invalid}, overlay: errors.New("www has a CNAME"), want: "zone-not-steered names in shop.example. are not steered, or accept no updates: www has a CNAME"},
		{loaded: Loaded{Zone: zone}, hints: []policy.Fault{hint}, want: "zone-not-steered www has hints: remove them"},
		{loaded: Loaded{Zone: zone}, hints: []policy.Fault{hint, hint}, want: "zone-not-steered www has hints: remove them; likewise 1 more name"},
	} {
		tc.loaded.Spec.Name = "shop.example."
		got := ""
		for _, a := range Alarms(tc.loaded, tc.overlay, tc.hints, time.Time{}) {
			got += string(a.Code) + " " + a.Headline()
		}
		if got != tc.want {
			t.Errorf("found %q, expected %q", got, tc.want)
		}
	}
}
