package zones

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/sha256"
	"encoding/asn1"
	"encoding/base64"
	"errors"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

const (
	keyFlags      = dns.ZONE | dns.SEP // of a key that a DS record refers to (RFC 4034 §2.1.1)
	maxKeyFile    = 16 << 10
	secretSize    = 32 // octets of a private key, with both algorithms
	signatureSize = 64
)

// Key is a combined signing key (CSK) of a zone: ECDSAP256SHA256 (RFC 6605) or Ed25519 (RFC 8080).
// It never changes.
type Key struct {
	File   string // name of its two files, without ".key" and ".private"
	DNSKEY *dns.DNSKEY

	tag     uint16
	rdata   []byte // of DNSKEY
	private crypto.Signer
}

// Tag returns the key tag (RFC 4034, appendix B).
func (k *Key) Tag() uint16 { return k.tag }

// DS returns the record for the parent zone, with a SHA-256 digest (RFC 4509).
func (k *Key) DS() *dns.DS { return k.DNSKEY.ToDS(dns.SHA256) }

// RefersTo reports whether a DS record has the tag, the algorithm and the digest of a key (RFC 4034 §5.2).
func RefersTo(ds *dns.DS, key *dns.DNSKEY) bool {
	own := key.ToDS(ds.DigestType)
	return own != nil && own.KeyTag == ds.KeyTag && own.Algorithm == ds.Algorithm && strings.EqualFold(own.Digest, ds.Digest)
}

// Bogus reports whether validating resolvers reject a zone with these DS records at its parent, and these
// keys; none if it is not signed. They ignore SHA-1 digests if there is one of SHA-256 (RFC 4509 §3).
func Bogus(records []*dns.DS, keys []*dns.DNSKEY) bool {
	ignoresSHA1 := slices.ContainsFunc(records, func(ds *dns.DS) bool { return ds.DigestType == dns.SHA256 })
	for _, ds := range records {
		if ignoresSHA1 && ds.DigestType == dns.SHA1 {
			continue
		}
		if slices.ContainsFunc(keys, func(key *dns.DNSKEY) bool { return RefersTo(ds, key) }) {
			return false
		}
	}
	return len(records) > 0
}

// DSFault returns why validating resolvers reject the zone with these DS records at its parent. It returns
// "" if they accept it, or if this host does not have the keys.
func (s Spec) DSFault(records []*dns.DS) string {
	if len(s.Keys) < len(s.KeyFiles) || !Bogus(records, words.Each(s.Keys, func(k *Key) *dns.DNSKEY { return k.DNSKEY })) {
		return ""
	}
	tags := slices.Compact(slices.Sorted(slices.Values(words.Each(records, func(ds *dns.DS) string { return fmt.Sprint(ds.KeyTag) }))))
	fault, fix := "the zone is served without signatures", "Remove"
	if s.Signed() {
		fault, fix = "it matches no key of the zone", "Replace"
	}
	return fmt.Sprintf("the parent has a DS record (key tag %s), but %s: validating resolvers reject its answers. %s the DS record at the parent",
		strings.Join(tags, ", "), fault, fix)
}

// equal reports whether both have the same DNSKEY record.
func (k *Key) equal(other *Key) bool { return bytes.Equal(k.rdata, other.rdata) }

// CheckBeside returns an error if the key can't be listed together with others. Validators expect
// signatures with every published algorithm (RFC 4035 §2.2), but only the first key signs the zone.
func (k *Key) CheckBeside(others []*Key) error {
	for _, o := range others {
		switch {
		case o.DNSKEY.Algorithm != k.DNSKEY.Algorithm:
			return fmt.Errorf("%s.key: found algorithm %d, expected %d like key %d: Pharos can't change the algorithm of a signed zone",
				k.File, k.DNSKEY.Algorithm, o.DNSKEY.Algorithm, o.tag)
		case o.tag == k.tag:
			return fmt.Errorf("%s.key: found the key tag %d twice, expected different keys with different tags", k.File, k.tag)
		}
	}
	return nil
}

// ReadKey reads a key of a zone from FILE.key and FILE.private, in the format of dnssec-keygen. The
// private file must be readable by its owner only. Errors quote nothing of its content.
func ReadKey(zone, file string) (*Key, error) {
	record, err := readDNSKEY(zone, file+".key")
	if err != nil {
		return nil, err
	}
	secret, err := readPrivateKey(file + ".private")
	if err != nil {
		return nil, err
	}
	private, public, err := keyPair(record.Algorithm, secret)
	if err != nil || base64.StdEncoding.EncodeToString(public) != record.PublicKey {
		return nil, fmt.Errorf("%s.private is not the private key of %s.key", file, filepath.Base(file))
	}
	rdata := append([]byte{keyFlags >> 8, keyFlags & 0xFF, record.Protocol, record.Algorithm}, public...)
	return &Key{File: file, DNSKEY: record, tag: record.KeyTag(), rdata: rdata, private: private}, nil
}

// readDNSKEY reads the record of a public key, which must be suitable for the zone.
func readDNSKEY(zone, path string) (*dns.DNSKEY, error) {
	text, err := bounded.ReadFile(path, maxKeyFile)
	if err != nil {
		return nil, err
	}
	parser := dns.NewZoneParser(bytes.NewReader(text), ".", "")
	parser.SetDefaultTTL(maxKeyTTL)
	rr, _ := parser.Next() // its error may quote a misplaced secret
	record, ok := rr.(*dns.DNSKEY)
	switch {
	case !ok || record.Protocol != 3:
		return nil, fmt.Errorf("%s: expected a DNSKEY record, as pharos zone key new or dnssec-keygen writes it", path)
	case dns.CanonicalName(record.Hdr.Name) != zone:
		return nil, fmt.Errorf("%s: found a key of %s, expected a key of %s", path, record.Hdr.Name, zone)
	case record.Algorithm != dns.ECDSAP256SHA256 && record.Algorithm != dns.ED25519:
		return nil, fmt.Errorf("%s: found algorithm %d (%s), expected 13 (ECDSAP256SHA256) or 15 (ED25519)",
			path, record.Algorithm, cmp.Or(dns.AlgorithmToString[record.Algorithm], "unknown"))
	case record.Flags != keyFlags:
		return nil, fmt.Errorf("%s: found the flags %d, expected %d: a key for a DS record (dnssec-keygen -f KSK)", path, record.Flags, keyFlags)
	}
	record.Hdr.Name = zone
	return record, nil
}

// readPrivateKey returns the field PrivateKey of a file.
func readPrivateKey(path string) ([]byte, error) {
	text, err := bounded.ReadSecret(path, maxKeyFile)
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(text)) {
		if value, ok := strings.CutPrefix(line, "PrivateKey:"); ok {
			secret, err := base64.StdEncoding.DecodeString(strings.TrimSpace(value))
			if err == nil && len(secret) <= secretSize {
				return append(make([]byte, secretSize-len(secret)), secret...), nil // some tools omit leading zeros
			}
		}
	}
	return nil, fmt.Errorf("%s: expected a line \"PrivateKey:\" with %d octets in base64", path, secretSize)
}

// keyPair returns the signer of a secret, and its public key as a DNSKEY record has it.
func keyPair(algorithm uint8, secret []byte) (crypto.Signer, []byte, error) {
	if algorithm == dns.ED25519 {
		private := ed25519.NewKeyFromSeed(secret)
		return private, private.Public().(ed25519.PublicKey), nil
	}
	private, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), secret)
	if err != nil {
		return nil, nil, err
	}
	point, err := private.PublicKey.Bytes()
	if err != nil {
		return nil, nil, err
	}
	return private, point[1:], nil // without the octet for "uncompressed" (RFC 6605 §4)
}

// sign returns the signature of a message, which is always the same: without a random source,
// ECDSA follows RFC 6979. It panics on errors, which a key from ReadKey cannot cause.
func (k *Key) sign(message []byte) []byte {
	if private, ok := k.private.(ed25519.PrivateKey); ok {
		return ed25519.Sign(private, message)
	}
	digest := sha256.Sum256(message)
	der, err := k.private.Sign(nil, digest[:], crypto.SHA256)
	var pair struct{ R, S *big.Int }
	if err == nil {
		_, err = asn1.Unmarshal(der, &pair)
	}
	if err != nil {
		panic(fmt.Errorf("sign with key %d: %w", k.tag, err))
	}
	signature := make([]byte, signatureSize)
	pair.R.FillBytes(signature[:signatureSize/2])
	pair.S.FillBytes(signature[signatureSize/2:])
	return signature
}

// GenerateKey writes a new key of a zone into a folder, as Kzone.+algorithm+tag.key and .private.
// algorithm is dns.ECDSAP256SHA256 or dns.ED25519. It never replaces a file.
func GenerateKey(zone, dir string, algorithm uint8) (*Key, error) {
	record := &dns.DNSKEY{
		Hdr:   dns.RR_Header{Name: zone, Rrtype: dns.TypeDNSKEY, Class: dns.ClassINET, Ttl: maxKeyTTL},
		Flags: keyFlags, Protocol: 3, Algorithm: algorithm,
	}
	private, err := record.Generate(8 * secretSize)
	if err != nil {
		return nil, fmt.Errorf("generate a key: %w", err)
	}
	file := filepath.Join(dir, fmt.Sprintf("K%s.+%03d+%05d", fileName(zone), algorithm, record.KeyTag()))
	if err := createFile(file+".private", record.PrivateKeyString(private), 0o600); err != nil {
		return nil, err
	}
	if err := createFile(file+".key", record.String()+"\n", 0o644); err != nil {
		return nil, errors.Join(err, os.Remove(file+".private"))
	}
	return ReadKey(zone, file)
}

// createFile writes and syncs a file that must not exist.
func createFile(path, text string, perm os.FileMode) error {
	f, err := safepath.Open(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, perm)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	if err = cmp.Or(err, f.Sync(), f.Close()); err != nil {
		os.Remove(path)
	}
	return err
}
