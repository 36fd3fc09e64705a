package zones

import (
	"fmt"
	"strings"
	"testing"
)

func TestMissingFinalDot(t *testing.T) {
	for record, warns := range map[string]bool{
		"api.shop.example A 192.0.2.1":      true,
		"shop.example TXT x":                true,
		"store CNAME www.shop.example":      true,
		"store CNAME www.shop.example.":     false,
		"myshop.example A 192.0.2.1":        false,
		"shop.example._report._dmarc TXT x": false,
	} {
		text := "$TTL 60\n@ SOA ns h 1 2 3 4 5\n@ NS ns.example.\n" + record + "\n"
		_, warnings, err := Parse("shop.example.", strings.NewReader(text), "zone", Options{})
		if err != nil || (len(warnings) > 0) != warns {
			t.Errorf("%s: found %v and %v, expected a warning: %t", record, warnings, err, warns)
		}
	}
}

func TestRecordsThatNamedRefuses(t *testing.T) {
	const ds = "sub DS 1 8 2 E2D3C916F6DEEAC73294E8268FB5885044A833FC5459588F4A9184CFC41A5766"
	for records, expected := range map[string]string{
		ds:                                 "DS record of sub.shop.example. without NS records",
		ds + "\nsub NS ns.example.":        "",
		"www HTTPS 0 cdn.example. alpn=h2": "HTTPS record of www.shop.example. with the priority 0 and parameters",
		"www SVCB 0 . port=53":             "SVCB record of www.shop.example. with the priority 0 and parameters",
		"www HTTPS 0 cdn.example.":         "",
		"www HTTPS 1 cdn.example. alpn=h2": "",
	} {
		text := "$TTL 60\n@ SOA ns h 1 2 3 4 5\n@ NS ns.example.\n" + records + "\n"
		_, warnings, err := Parse("shop.example.", strings.NewReader(text), "zone", Options{})
		if err != nil || (len(warnings) > 0) != (expected != "") || !strings.Contains(fmt.Sprint(warnings), expected) {
			t.Errorf("%s: found %v and %v, expected the warning %q", records, warnings, err, expected)
		}
	}
}
