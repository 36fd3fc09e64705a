package zones

import (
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
