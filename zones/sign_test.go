package zones

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
)

// toSign has the names that signers get wrong: glue, delegations with and without DS, occluded
// names, empty non-terminals, wildcards, capitals, and types above 255.
const toSign = unsigned + `@ CAA 0 issue "ca.example"
plain NS ns.plain
plain A 192.0.2.9
ns.plain A 192.0.2.3
a.b.c TXT "below empty non-terminals"
*.wild MX 10 MAIL.Example.Net.
_UPPER.Case TYPE65280 \# 1 00
\000.www TXT "first"
alias CNAME www
old DNAME example.net.
`

const signedName = "z.example."

func newTestKey(t testing.TB, algorithm uint8) *Key {
	t.Helper()
	k, err := GenerateKey(signedName, t.TempDir(), algorithm)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// zoneToSign returns toSign with more records, and with three steered names.
func zoneToSign(t *testing.T, more string) *Zone {
	t.Helper()
	z, _, err := Parse(signedName, strings.NewReader(toSign+more), "z", Options{Signed: true})
	if err == nil {
		z, err = z.WithNames("www.z.example.", "new.deep.z.example.", "*.apps.z.example.")
	}
	if err != nil {
		t.Fatal(err)
	}
	return z
}

// signedText returns all records of a signed zone, with an address for each steered name.
func signedText(z *Zone) []string {
	var lines []string
	put := func(sets ...RRset) {
		for _, s := range sets {
			for rdata := range s.All() {
				lines = append(lines, RecordText(s.Owner, s.Type, s.TTL, rdata))
			}
		}
	}
	z.Walk(func(owner []byte, sets []RRset, flags NodeFlags) bool {
		for _, s := range sets {
			put(s, z.Signatures(owner, s.Type))
		}
		switch nsec, signatures, steered := z.Covering(owner); {
		case !inChain(flags):
		case steered:
			a, nsec := NewRRset(owner, typeA, 5, []byte{192, 0, 2, 80}), z.SteeredNSEC(owner, 5, true, false)
			put(a, z.Signer().Sign(a), nsec, z.Signer().Sign(nsec))
		default:
			put(nsec, signatures)
		}
		return true
	})
	return lines
}

func verifySigned(t *testing.T, z *Zone) {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "signed"), []byte(strings.Join(signedText(z), "\n")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	run(t, dir, "dnssec-verify", "-z", "-o", signedName, "signed")
}

func TestSignedZoneVerifies(t *testing.T) {
	tier.System(t)
	for _, algorithm := range []uint8{dns.ECDSAP256SHA256, dns.ED25519} {
		keys := []*Key{newTestKey(t, algorithm), newTestKey(t, algorithm)}
		foreign := newTestKey(t, algorithm).DNSKEY.String()
		// About one in 128 signatures of ECDSA has a number with a leading zero.
		z := zoneToSign(t, foreign+"\n$GENERATE 1-400 host$ A 192.0.2.1\n").Sign(NewSigner(keys, time.Now()), nil, Options{})
		verifySigned(t, z)
		published, _ := z.RRset(z.apex, dns.TypeDNSKEY)
		if signatures := z.Signatures(z.apex, dns.TypeDNSKEY); published.Len() != 3 || signatures.Len() != 2 {
			t.Errorf("%d keys with %d signatures, want 3 with 2", published.Len(), signatures.Len())
		}
		cds := slices.DeleteFunc(signedText(z), func(line string) bool { return !strings.Contains(line, "IN\tCDS") })
		if len(cds) != 1 || !strings.HasSuffix(cds[0], strings.ToUpper(keys[0].DS().Digest)) {
			t.Errorf("CDS records %q, want only that of the first key", cds)
		}
	}
}

func TestCovering(t *testing.T) {
	z := zoneToSign(t, "").Sign(NewSigner([]*Key{newTestKey(t, dns.ED25519)}, time.Now()), nil, Options{})
	for name, want := range map[string]string{
		"a": "", "alias": "alias.", "b.c": "*.apps.", "deep": "child.", "e": "new.deep.", "ns.plain": "plain.", "zz": `\000.www.`,
	} {
		wire, _ := NameToWire(name + "." + signedName)
		var nsec RRset
		allocs := testing.AllocsPerRun(1, func() { nsec, _, _ = z.Covering(wire) })
		if got := NameText(nsec.Owner); got != want+signedName || allocs > 0 {
			t.Errorf("%s is covered by %s with %v allocations, want %s%s with none", name, got, allocs, want, signedName)
		}
	}
}

// TestRenewal expects that each signature is computed once in a week, that reuse changes nothing,
// and that every signature is valid from yesterday until Expires.
func TestRenewal(t *testing.T) {
	keys := []*Key{newTestKey(t, dns.ECDSAP256SHA256)}
	z, now := zoneToSign(t, "$GENERATE 1-100 host$ A 192.0.2.1\n"), time.Date(2027, 1, 1, 23, 59, 0, 0, time.UTC)
	before, renewed := z.Sign(NewSigner(keys, now), nil, Options{}), 0
	for range renewalDays {
		now = now.AddDate(0, 0, 1)
		signer, reusable := NewSigner(keys, now), before.chain.signatures(newPacer(nil))
		next := z.Sign(signer, reusable, Options{})
		if !bytes.Equal(next.chain.data, z.Sign(signer, nil, Options{}).chain.data) {
			t.Fatal("reused signatures differ from new ones")
		}
		due := 0
		for _, s := range next.chain.stored {
			if reusable[s.id] == nil {
				due++
			}
			times := next.chain.data[int(s.at)-len(z.apex)-10:]
			expiration, inception := int64(binary.BigEndian.Uint32(times)), int64(binary.BigEndian.Uint32(times[4:]))
			if expiration < signer.Expires().Unix() || signer.Expires().Before(now.AddDate(0, 0, 14)) || inception > now.Unix()-secondsPerDay {
				t.Fatalf("at %v, a signature is valid from %d to %d", now, inception, expiration)
			}
		}
		if due > len(reusable)/4 {
			t.Errorf("%d of %d signatures are due on one day", due, len(reusable))
		}
		before, renewed = next, renewed+due
	}
	if renewed != len(before.chain.stored) {
		t.Errorf("%d of %d signatures were renewed in a week", renewed, len(before.chain.stored))
	}
}

func TestSavedSignatures(t *testing.T) {
	tier.System(t)
	key := newTestKey(t, dns.ECDSAP256SHA256)
	z, now := zoneToSign(t, ""), time.Now()
	k, _ := OpenKeeper(t.TempDir())
	first := k.Sign(z, NewSigner([]*Key{key}, now), nil)
	if err := k.SaveSignatures([]*Zone{first}); err != nil {
		t.Fatal(err)
	}
	public := *key
	public.private = nil // signing would panic
	for _, previous := range []*Zone{nil, first} {
		if again := k.Sign(z, NewSigner([]*Key{&public}, now), previous); !bytes.Equal(again.chain.data, first.chain.data) {
			t.Error("the zone differs with reused signatures")
		}
	}
	verifySigned(t, k.Sign(zoneToSign(t, "ns1 A 192.0.2.7\nb A 192.0.2.8\n"), first.Signer(), first))

	path := k.store.signaturesPath(signedName)
	file, _ := os.ReadFile(path)
	file[len(file)-10] ^= 1
	if err := os.WriteFile(path, file, 0o600); err != nil {
		t.Fatal(err)
	}
	if again := k.Sign(z, first.Signer(), nil); !bytes.Equal(again.chain.data, first.chain.data) {
		t.Error("a damaged signature was reused")
	}
	if err := k.SaveSignatures([]*Zone{z}); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(path); err == nil {
		t.Error("the signatures of an unsigned zone stay on disk")
	}
}

func FuzzSignatures(f *testing.F) {
	f.Add([]byte(signaturesHead + strings.Repeat("x", savedSize+4)))
	f.Fuzz(func(_ *testing.T, file []byte) { decodeSignatures(file, newPacer(nil)) })
}

// TestSignSignedFile signs a file from dnssec-signzone with the key from dnssec-keygen.
func TestSignSignedFile(t *testing.T) {
	tier.System(t)
	dir := t.TempDir()
	text := strings.ReplaceAll(unsigned, "@\tCD", ";")
	if err := os.WriteFile(filepath.Join(dir, "zone"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	run(t, dir, "dnssec-keygen", "-q", "-a", "ECDSAP256SHA256", "-f", "KSK", signedName)
	run(t, dir, "dnssec-signzone", "-3", "-", "-z", "-S", "-o", signedName, "-f", "signed", "zone")
	files, _ := filepath.Glob(filepath.Join(dir, "*.key"))
	key, err := ReadKey(signedName, strings.TrimSuffix(files[0], ".key"))
	if err != nil {
		t.Fatal(err)
	}
	z, warnings, err := ParseFile(signedName, filepath.Join(dir, "signed"), Options{Signed: true})
	if err != nil || strings.Count(warnings.Error(), "are ignored") != 3 {
		t.Fatalf("%v, %v, want a warning each for RRSIG, NSEC3 and NSEC3PARAM", err, warnings)
	}
	verifySigned(t, z.Sign(NewSigner([]*Key{key}, time.Now()), nil, Options{}))
}

func TestDigestOfFileIsDropped(t *testing.T) {
	z := zoneToSign(t, "@ ZONEMD 1 1 1 "+strings.Repeat("ab", 48)+"\n")
	if _, found := z.RRset(z.apex, dns.TypeZONEMD); found {
		t.Error("the ZONEMD record of the file would be signed")
	}
}

// TestAlgorithmOfKeysInFile also changes the keys of a zone whose file is unchanged.
func TestAlgorithmOfKeysInFile(t *testing.T) {
	dir := t.TempDir()
	spec := Spec{Name: signedName, File: filepath.Join(dir, "zone"), KeyFiles: []string{"K"}}
	if err := createFile(spec.File, unsigned+newTestKey(t, dns.ED25519).DNSKEY.String()+"\n", 0o600); err != nil {
		t.Fatal(err)
	}
	k, _ := OpenKeeper(dir)
	spec.Keys = []*Key{newTestKey(t, dns.ED25519)}
	loaded := k.LoadOne(spec, false)
	if loaded.Err != nil {
		t.Fatal(loaded.Err)
	}
	k.Take([]Loaded{loaded})
	spec.Keys = []*Key{newTestKey(t, dns.ECDSAP256SHA256)}
	if err := k.LoadOne(spec, false).Err; err == nil || !strings.Contains(err.Error(), "algorithm 15, expected 13") {
		t.Errorf("with a key of another algorithm: %v, want an error with both", err)
	}
}

func TestReadKey(t *testing.T) {
	tier.System(t)
	// A private key without its leading zeros. Its tag is 0, which some libraries take for "no key".
	secret := binary.BigEndian.AppendUint32(make([]byte, secretSize-4), 72126)
	_, public, _ := keyPair(dns.ECDSAP256SHA256, secret)
	short := base64.StdEncoding.EncodeToString(bytes.TrimLeft(secret, "\x00"))
	for _, tc := range []struct {
		head, secret string
		mode         os.FileMode
		want         string
	}{
		{"Z.Example. DNSKEY 257 3 13", short, 0o600, ""},
		{"z.example. DNSKEY 257 3 13", short, 0o644, "expected 0640 or stricter"},
		{"z.example. DNSKEY 257 3 13", "AQ==", 0o600, "is not the private key of"},
		{"z.example. DNSKEY 257 3 13", "!", 0o600, "32 octets in base64"},
		{"y.example. DNSKEY 257 3 13", short, 0o600, "found a key of y.example."},
		{"z.example. DNSKEY 256 3 13", short, 0o600, "found the flags 256"},
		{"z.example. DNSKEY 257 3 8", short, 0o600, "found algorithm 8 (RSASHA256)"},
		{"PrivateKey:", short, 0o600, "expected a DNSKEY record"},
	} {
		file := filepath.Join(t.TempDir(), "K")
		_ = createFile(file+".key", fmt.Sprintf("; a comment\n%s %s\n", tc.head, base64.StdEncoding.EncodeToString(public)), 0o600)
		_ = createFile(file+".private", "PrivateKey: "+tc.secret+"\r\n", 0o600)
		_ = os.Chmod(file+".private", tc.mode)
		key, err := ReadKey(signedName, file)
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: %v, want %q", tc.head, err, tc.want)
		}
		if err != nil {
			continue
		}
		verifySigned(t, zoneToSign(t, "").Sign(NewSigner([]*Key{key}, time.Now()), nil, Options{}))
		if key.Tag() != 0 || key.CheckBeside([]*Key{key}) == nil || key.CheckBeside([]*Key{newTestKey(t, dns.ED25519)}) == nil {
			t.Errorf("key %d: want the tag 0, and errors beside the same tag and another algorithm", key.Tag())
		}
	}
}

func TestSigningTime(t *testing.T) {
	last := time.Date(2027, 1, 1, 23, 0, 0, 0, time.UTC)
	tomorrow, nextYear, lastYear := last.Add(2*time.Hour), last.AddDate(1, 0, 0), last.AddDate(-1, 0, 0)
	for _, tc := range []struct {
		now   time.Time
		clock policy.ClockVerdict
		want  time.Time
	}{
		{nextYear, policy.ClockVerdict{}, nextYear},
		{nextYear, policy.ClockVerdict{Doubt: policy.ClockJumped, Trusted: last}, last},
		{lastYear, policy.ClockVerdict{Doubt: policy.ClockJumped, Trusted: last}, last},
		// The node has started with a wrong clock, which is correct now.
		{nextYear, policy.ClockVerdict{Doubt: policy.ClockJumped, Trusted: nextYear.AddDate(0, 0, -3)}, nextYear},
		{lastYear, policy.ClockVerdict{Doubt: policy.ClockJumped, Trusted: lastYear.AddDate(0, 0, -3)}, lastYear},
		{nextYear, policy.ClockVerdict{Doubt: policy.ClockJumped}, nextYear},
		{nextYear, policy.ClockVerdict{Doubt: policy.ClockDiffers, Trusted: last, Agreed: tomorrow}, tomorrow},
		{tomorrow, policy.ClockVerdict{Doubt: policy.ClockDiffers, Trusted: last}, tomorrow},
	} {
		if got := SigningTime(last, tc.now, tc.clock); !got.Equal(tc.want) {
			t.Errorf("at %v with %+v: %v, want %v", tc.now, tc.clock, got, tc.want)
		}
	}
	z := zoneToSign(t, "").Sign(NewSigner([]*Key{newTestKey(t, dns.ED25519)}, last), nil, Options{})
	if early, late := SignatureAlarms(z, last.AddDate(0, 0, 7)), SignatureAlarms(z, last.AddDate(0, 0, 8)); len(early) != 0 || len(late) != 1 {
		t.Errorf("alarms after 7 days: %v; after 8 days: %v; want only the latter", early, late)
	}
}

func TestEarliestTime(t *testing.T) {
	trusted := time.Date(2027, 1, 1, 23, 0, 0, 0, time.UTC)
	ahead, none := trusted.AddDate(0, 2, 0), time.Time{}
	doubted := policy.ClockVerdict{Doubt: policy.ClockJumped, Trusted: trusted}
	for name, tc := range map[string]struct {
		last, now time.Time
		clock     policy.ClockVerdict
		confirmed bool
		want      time.Time
	}{
		"trusted clock":        {none, ahead, policy.ClockVerdict{}, false, none},
		"small jump":           {none, trusted.Add(time.Hour), doubted, false, none},
		"large jump":           {none, ahead, doubted, false, trusted},
		"the doubt has ended":  {trusted, ahead, policy.ClockVerdict{}, false, trusted},
		"a node confirms it":   {trusted, ahead, policy.ClockVerdict{}, true, none},
		"others have the time": {trusted, ahead, policy.ClockVerdict{Doubt: policy.ClockDiffers, Trusted: trusted, Agreed: trusted}, false, none},
	} {
		if got := EarliestTime(tc.last, tc.now, tc.clock, tc.confirmed); !got.Equal(tc.want) {
			t.Errorf("%s: found %v, expected %v", name, got, tc.want)
		}
	}
}
