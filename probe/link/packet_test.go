package link

import (
	"bytes"
	"encoding/hex"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// octets decodes hexadecimal text with spaces. "#" begins a comment.
func octets(t testing.TB, text string) []byte {
	t.Helper()
	var digits strings.Builder
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		digits.WriteString(strings.Join(strings.Fields(line), ""))
	}
	b, err := hex.DecodeString(digits.String())
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// 2026-01-01 00:00:00.5 UTC in the format of NTP is ed003780 80000000.
var afterNewYear = time.Date(2026, 1, 1, 0, 0, 0, 5e8, time.UTC).UnixNano()

// TestPackets compares packets with ones written octet by octet after RFC 8762 and RFC 8972.
func TestPackets(t *testing.T) {
	request := octets(t, `
		0000002a                    # sequence number 42
		ed003780 80000000           # time sent
		1601 0007                   # error estimate, session identifier 7
		00000000 00000000 00000000 00000000 00000000 00000000 00000000
		80 07 0010                  # not recognized yet, follow-up telemetry, 16 octets
		00000000 00000000 00000000 00000000`)
	if diff := cmp.Diff(request, appendRequest(nil, 42, 7, afterNewYear)); diff != "" {
		t.Errorf("request (-want +got):\n%s", diff)
	}
	r := reflection{count: 5, followed: 4, sent: afterNewYear - 5e7}
	got := bytes.Clone(request)
	r.reflect(got, 63, afterNewYear+25e7, afterNewYear+5e8)
	if diff := cmp.Diff(octets(t, `
		00000005 ed003781 00000000 1601 0007
		ed003780 c0000000           # time received
		0000002a ed003780 80000000 1601 0000
		3f 000000                   # TTL
		00 07 0010 00000004 ed003780 73333333 02 000000`), got); diff != "" {
		t.Errorf("reply (-want +got):\n%s", diff)
	}
	parsed, ok := parseReply(got)
	want := reply{request: 42, session: 7, count: 5, received: afterNewYear + 25e7, sent: afterNewYear + 5e8, followed: 4, followSent: afterNewYear - 5e7}
	if !ok || parsed != want {
		t.Errorf("found %+v, want %+v", parsed, want)
	}
	if _, ok := parseReply(request); ok {
		t.Error("a request was taken for a reply")
	}
}

// TestOtherFields reflects the type-length-value fields of other implementations.
func TestOtherFields(t *testing.T) {
	base := strings.Repeat("00", baseSize)
	for _, tc := range []struct{ name, in, want string }{
		{"none", "", ""},
		{"padding", "80010002 abcd", "00010002 abcd"},
		{"class of service", "80040004 00000000 80010000", "80040004 00000000 00010000"},
		{"follow-up of a wrong length", "80070004 00000000", "40070004 00000000"},
		{"longer than the packet", "80010009 00", "40010009 00"},
		{"incomplete header", "8001", "8001"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			b := octets(t, base+tc.in)
			(&reflection{}).reflect(b, 1, 1, 1)
			if diff := cmp.Diff(octets(t, tc.want), b[baseSize:]); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestTimestamps(t *testing.T) {
	for _, v := range []int64{0, 1, 999_999_999, afterNewYear, time.Date(2036, 2, 7, 6, 28, 15, 999_999_999, time.UTC).UnixNano()} {
		if got := fromNTP(toNTP(v)); got != v {
			t.Errorf("%d became %d", v, got)
		}
	}
}

// FuzzPacket decodes any packet as a request and as a reply.
func FuzzPacket(f *testing.F) {
	request := appendRequest(nil, 42, 7, afterNewYear)
	f.Add(request)
	reflected := bytes.Clone(request)
	(&reflection{sent: 1}).reflect(reflected, 63, afterNewYear, afterNewYear)
	f.Add(reflected)
	f.Add(append(request[:baseSize:baseSize], 0x80, typePadding, 0xff, 0xff, 1))
	f.Fuzz(func(t *testing.T, b []byte) {
		parsed, ok := parseReply(b)
		if ok {
			w := newWorld(t, Budget{}, reflector1)
			w.run(3 * interval)
			parsed.back = afterNewYear
			w.track.sessions[0].receive(parsed, w.now) // any content is possible
			w.run(3 * interval)
		}
		if len(b) < baseSize {
			return
		}
		before := len(b)
		(&reflection{sent: 1}).reflect(b, 63, 1, 1)
		if len(b) != before {
			t.Errorf("a reply of %d octets to a request of %d", len(b), before)
		}
	})
}
