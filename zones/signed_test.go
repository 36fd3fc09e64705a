package zones

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
)

// unsigned has DNSSEC records that are valid without signatures: the DS record of a signed child,
// and the request to the parent to delete the zone's own DS record (RFC 8078 §4).
const unsigned = `$TTL 60
@	SOA	ns1 hostmaster 1 3600 600 86400 60
@	NS	ns1
@	CDS	0 0 0 00
@	CDNSKEY	0 3 0 AA==
ns1	A	192.0.2.1
www	A	192.0.2.2
www	300	TXT	"x"
child	NS	ns.example.net.
child	DS	1 13 2 E2D3C916F6DEEAC73294E8268FB5885044A833FC5459588F4A9184CFC41A5766
`

// run runs a tool of BIND in a folder.
func run(t *testing.T, dir, tool string, args ...string) {
	t.Helper()
	cmd := exec.Command(tool, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s (Debian: bind9-utils): %v\n%s", tool, err, out)
	}
}

// TestSignedZone expects one error for a zone that dnssec-signzone has signed, whatever the order of its records.
func TestSignedZone(t *testing.T) {
	tier.System(t)
	if _, warnings, err := Parse("z.example.", strings.NewReader(unsigned), "z", Options{}); err != nil || len(warnings) > 0 {
		t.Fatalf("unsigned zone: %v, %v", warnings, err)
	}
	key := "@ CDS 4711 13 2 E2D3C916F6DEEAC73294E8268FB5885044A833FC5459588F4A9184CFC41A5766\n"
	_, warnings, err := Parse("z.example.", strings.NewReader(strings.Replace(unsigned, "@	CDS	0 0 0 00\n", key, 1)), "z", Options{})
	want := "z:4: CDS record of z.example.: the parent may publish a DS record for it (RFC 7344), and validating resolvers would then reject the unsigned zone"
	if err != nil || len(warnings) != 1 || warnings[0].String() != want {
		t.Errorf("unsigned zone with a CDS record: %v, %v, want the warning %s", warnings, err, want)
	}
	for _, tc := range []struct {
		name string
		args []string
	}{
		{"NSEC", nil},
		{"NSEC3", []string{"-3", "aabbccdd"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, "zone"), []byte(unsigned), 0o600); err != nil {
				t.Fatal(err)
			}
			run(t, dir, "dnssec-keygen", "-q", "-a", "ECDSAP256SHA256", "z.example")
			run(t, dir, "dnssec-keygen", "-q", "-a", "ECDSAP256SHA256", "-f", "KSK", "z.example")
			args := append(tc.args, "-S", "-Q", "-O", "full", "-o", "z.example", "-f", "signed", "zone")
			run(t, dir, "dnssec-signzone", args...)
			signed := filepath.Join(dir, "signed")
			wantSigned(t, signed)

			// Other signers write the signatures last. Other errors do not matter: the unsigned file is another one.
			text, err := os.ReadFile(signed)
			if err != nil {
				t.Fatal(err)
			}
			records := slices.Collect(strings.Lines(string(text)))
			slices.Reverse(records)
			text = []byte("www.z.example. 60 IN A not-an-address\n" + strings.Join(records, ""))
			if err := os.WriteFile(signed, text, 0o600); err != nil {
				t.Fatal(err)
			}
			wantSigned(t, signed)
		})
	}
}

var signedError = regexp.MustCompile(`^the zone is signed with DNSSEC \((RRSIG|DNSKEY|NSEC|NSEC3PARAM) record of z\.example\.\), ` +
	`but its configuration has no dnssec: validating resolvers would reject its answers\. ` +
	`Add dnssec with the zone's key \(docs/dnssec\.md\)$`)

// wantSigned expects one error: that the zone is signed.
func wantSigned(t *testing.T, file string) {
	t.Helper()
	_, warnings, err := ParseFile("z.example.", file, Options{})
	var ps policy.Problems
	if !errors.As(err, &ps) || len(ps) != 1 || ps[0].File != file || ps[0].Line == 0 || !signedError.MatchString(ps[0].Text) || len(warnings) > 0 {
		t.Errorf("error %v, warnings %v, want one error that matches %q", err, warnings, signedError)
	}
}
