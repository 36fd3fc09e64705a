package recovery

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"

	"github.com/scloudstack/pharos/internal/bounded"
)

// Key encrypts recovery points. Nothing can be restored without it.
type Key struct{ identity *age.X25519Identity }

// ReadKey reads a file that age-keygen made.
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
	identity, is := all[0].(*age.X25519Identity)
	if !is {
		return Key{}, errors.New("encryption key " + path + ": expected an X25519 key, which age-keygen makes without options")
	}
	return Key{identity}, nil
}

// Fingerprint returns the public key, which 'age-keygen -y FILE' prints too.
func (k Key) Fingerprint() string { return k.identity.Recipient().String() }

// Encrypt returns a writer that encrypts to out until it is closed.
func (k Key) Encrypt(out io.Writer) (io.WriteCloser, error) {
	return age.Encrypt(out, k.identity.Recipient())
}

// Decrypt returns the decrypted content of in.
func (k Key) Decrypt(in io.Reader) (io.Reader, error) { return age.Decrypt(in, k.identity) }

// password returns the password of the repository in kopia.
func (k Key) password() string { return k.identity.String() }
