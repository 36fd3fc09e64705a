package zones

import (
	"testing"

	"github.com/miekg/dns"
)

func TestHasHint(t *testing.T) {
	for text, want := range map[string]bool{
		"":               false,
		"\x00\x01\x00":   false,
		"\x00\x01":       false,
		"\x00\x01\x05ab": false,
		"\x00\x01\x00\x00\x04\x00\x04\xc0\x00\x02\x01":            true,
		"\x00\x01\x01a\x00\x00\x01\x00\x03\x02h2\x00\x06\x00\x10": true,
		"\x00\x01\x00\x00\x03\x00\x02\x01\xbb":                    false,
		"\x00\x01\x00\x00\x01\xff\xff\x00\x04\x00\x04":            false,
	} {
		var z Zone
		z.noteBinding([]byte("\x01a\x00"), dns.TypeHTTPS, []byte(text))
		if _, got := z.HintFor("a."); got != want {
			t.Errorf("hasHint(%q) = %v, want %v", text, got, want)
		}
	}
}
