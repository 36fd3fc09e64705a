package transfer

import (
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"errors"
	"fmt"
	"hash"
	"regexp"
	"strings"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/zones"
)

const maxKeyFile = 16 << 10

// Key is a TSIG key.
type Key struct {
	Name      string // canonical
	Algorithm string // canonical, such as "hmac-sha256."
	secret    string // in Base64
}

// String returns the name of the key, so that no log has its secret.
func (k Key) String() string { return k.Name }

// hash returns the hash function of the key's algorithm, or nil if it is not supported.
func (k Key) hash() func() hash.Hash {
	switch k.Algorithm {
	case dns.HmacSHA256:
		return sha256.New
	case dns.HmacSHA384:
		return sha512.New384
	case dns.HmacSHA512:
		return sha512.New
	}
	return nil
}

// ReadKey reads a file with one key in the format of tsig-keygen. Errors quote nothing of the file.
func ReadKey(path string) (*Key, error) {
	text, err := bounded.ReadSecret(path, maxKeyFile)
	if err != nil {
		return nil, err
	}
	key, err := parseKey(string(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return key, nil
}

// keyToken matches a comment, or a token of named.conf as its group.
var keyToken = regexp.MustCompile(`(?:#|//).*|(?s:/\*.*?\*/)|("[^"]*"|[{};]|[^\s{};"]+)`)

func parseKey(text string) (*Key, error) {
	var shape strings.Builder // the tokens, with * for each value
	var values []string
	for _, match := range keyToken.FindAllStringSubmatch(text, -1) {
		switch token := match[1]; token {
		case "":
		case "key", "algorithm", "secret", "{", "}", ";":
			shape.WriteString(token)
		default:
			shape.WriteString("*")
			values = append(values, strings.Trim(token, `"`))
		}
	}
	switch shape.String() {
	case "key*{algorithm*;secret*;};":
		return newKey(values[0], values[1], values[2])
	case "key*{secret*;algorithm*;};":
		return newKey(values[0], values[2], values[1])
	}
	return nil, errors.New(`expected one key as tsig-keygen writes it: key "NAME" { algorithm hmac-sha256; secret "BASE64"; };`)
}

func newKey(name, algorithm, secret string) (*Key, error) {
	wire, err := zones.NameToWire(name)
	if err != nil {
		return nil, errors.New("the name of the key is not a domain name")
	}
	key := &Key{zones.NameText(wire), dns.CanonicalName(algorithm), strings.Join(strings.Fields(secret), "")}
	if key.hash() == nil {
		return nil, errors.New("the algorithm is not supported, expected hmac-sha256, hmac-sha384 or hmac-sha512")
	}
	if raw, err := base64.StdEncoding.DecodeString(key.secret); err != nil || len(raw) == 0 {
		return nil, errors.New("the secret is empty or not in Base64")
	}
	return key, nil
}
