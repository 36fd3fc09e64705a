package backup

import (
	"bytes"
	"crypto/sha3"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"

	"github.com/scloudstack/pharos/safeguard/bounded"
)

// Key encrypts recovery points. Nothing can be restored without it.
type Key struct {
	identity  age.Identity
	recipient age.Recipient
	secret    string // the line AGE-SECRET-KEY-…
}

// ReadKey reads a file that age-keygen made: with an X25519 key, or a post-quantum key (its default since age 1.4).
func ReadKey(path string) (Key, error) {
	const maxFile = 64 << 10 // bytes
	text, err := bounded.ReadSecret(path, maxFile)
	if err != nil {
		return Key{}, fmt.Errorf("encryption key: %w", err)
	}
	all, err := age.ParseIdentities(bytes.NewReader(text))
	if err != nil { // its text can quote the key
		err = errors.New("expected comments and one line with a valid AGE-SECRET-KEY")
	} else if len(all) != 1 {
		err = fmt.Errorf("found %d keys, expected one", len(all))
	}
	if err != nil {
		return Key{}, fmt.Errorf("encryption key %s: %w: make a file with 'age-keygen -o %s'", path, err, path)
	}
	switch identity := all[0].(type) {
	case *age.X25519Identity:
		return Key{identity, identity.Recipient(), identity.String()}, nil
	case *age.HybridIdentity:
		return Key{identity, identity.Recipient(), identity.String()}, nil
	default:
		return Key{}, fmt.Errorf("encryption key %s: found a key of the type %T, expected one from age-keygen", path, identity)
	}
}

// derive returns a value in hexadecimal for one purpose. It reveals neither the secret nor the public key.
func (k Key) derive(purpose string) string {
	sum := sha3.Sum256([]byte("pharos " + purpose + "\n" + k.secret + "\n"))
	return hex.EncodeToString(sum[:])
}

// Fingerprint identifies the key. It is of no use for encrypting or decrypting.
func (k Key) Fingerprint() string { return k.derive("fingerprint")[:16] }

// tagSize is the number of bytes that authenticate a sealed object.
const tagSize = 32

// tag returns the message authentication code of an object. SHA-3 needs no HMAC, because its hashes can't be extended.
// So openssl can verify a tag without the key among its arguments.
func (k Key) tag(name string, encrypted []byte) []byte {
	h := sha3.New256()
	_, _ = fmt.Fprintf(h, "%s\n%s\n", k.derive("log"), name) // it never fails
	_, _ = h.Write(encrypted)
	return h.Sum(nil)
}

// Seal encrypts data with age, and appends a tag that binds it to a name. Encryption alone needs only the public key.
func (k Key) Seal(name string, data []byte) ([]byte, error) {
	var out bytes.Buffer
	w, err := age.Encrypt(&out, k.recipient)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(data)
	if err := errors.Join(err, w.Close()); err != nil {
		return nil, err
	}
	return append(out.Bytes(), k.tag(name, out.Bytes())...), nil
}

// Unseal returns the data that was sealed under a name. It parses nothing before it has verified the tag.
func (k Key) Unseal(name string, sealed []byte) (io.Reader, error) {
	end := max(0, len(sealed)-tagSize)
	if strings.Contains(name, "\n") || subtle.ConstantTimeCompare(sealed[end:], k.tag(name, sealed[:end])) != 1 {
		return nil, fmt.Errorf("it was not stored as %q with the key %s, or was changed since", name, k.Fingerprint())
	}
	return age.Decrypt(bytes.NewReader(sealed[:end]), k.identity)
}

// password returns the password of the repository in kopia.
func (k Key) password() string { return k.secret }
