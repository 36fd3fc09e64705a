package node

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/safeguard/atomicfile"
	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

// A node's key file is one line: "ed25519-seed:" and the 32 bytes of the private key (RFC 8032) in
// base64. The public key is in the configuration, under nodes.
const (
	seedPrefix   = "ed25519-seed:"
	publicPrefix = "ed25519:"

	maxIdentity = 4 << 10 // bytes of a key file; it has some 60
	gossipKey   = 32      // bytes: AES-256
)

// PublicText returns a public key as it is written in the configuration.
func PublicText(key ed25519.PublicKey) string {
	return publicPrefix + base64.StdEncoding.EncodeToString(key)
}

// LoadIdentity reads a node's private key. The error is fs.ErrNotExist if there is no file. It
// rejects a file that other users can read, because the key is the node's identity.
func LoadIdentity(path string) (ed25519.PrivateKey, error) {
	text, err := bounded.ReadSecret(path, maxIdentity)
	if err != nil {
		return nil, fmt.Errorf("node key: %w", err)
	}
	key, err := parseIdentity(string(text))
	if err != nil {
		return nil, fmt.Errorf("node key %s: %w", path, err)
	}
	return key, nil
}

// parseIdentity parses a key file. Its errors do not contain the key.
func parseIdentity(text string) (ed25519.PrivateKey, error) {
	const want = "expected one line, " + seedPrefix + " and 44 characters of base64"
	line := strings.TrimSpace(text)
	if line == "" {
		return nil, errors.New("found an empty file, " + want)
	}
	encoded, ok := strings.CutPrefix(line, seedPrefix)
	if !ok {
		return nil, errors.New("found no " + seedPrefix + " at the start, " + want)
	}
	seed, err := base64.StdEncoding.Strict().DecodeString(encoded)
	if err != nil || strings.ContainsAny(encoded, "\r\n") {
		return nil, errors.New("found invalid base64, " + want)
	}
	if len(seed) != ed25519.SeedSize {
		return nil, fmt.Errorf("found a key of %d bytes, expected %d", len(seed), ed25519.SeedSize)
	}
	return ed25519.NewKeyFromSeed(seed), nil
}

// MakeIdentity creates a node's key and its file, with the folder if needed. It never replaces a
// file: the error is fs.ErrExist. After a crash the file is complete or missing.
func MakeIdentity(path string) (ed25519.PrivateKey, error) {
	_, key, _ := ed25519.GenerateKey(nil) // it never fails
	return key, saveIdentity(path, key)
}

// saveIdentity writes a key file, with the guarantees of MakeIdentity.
func saveIdentity(path string, key ed25519.PrivateKey) error {
	if err := WriteSecret(path, seedPrefix+base64.StdEncoding.EncodeToString(key.Seed())); err != nil {
		return fmt.Errorf("node key: %w", err)
	}
	return nil
}

// WriteSecret writes a file of one line that only the owner of its folder can read. It creates the
// folder if it is missing, and never replaces a file: the error is fs.ErrExist then. After a crash,
// the file is complete or missing.
func WriteSecret(path, line string) error {
	folder, err := safepath.MkdirAll(filepath.Dir(path), 0o750)
	if err != nil {
		return err
	}
	defer folder.Close()
	err = writeSecretIn(safepath.Name(folder), filepath.Base(path), line)
	// The name of the descriptor means nothing to an operator.
	if number, is := errors.AsType[unix.Errno](err); is {
		return fmt.Errorf("%s: %w", path, number)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// writeSecretIn is WriteSecret for a folder that no other user can replace.
func writeSecretIn(dir, name, line string) error {
	path := filepath.Join(dir, name)
	if _, err := os.Lstat(path); err == nil {
		return fs.ErrExist
	}
	tmp, err := os.CreateTemp(dir, ".secret-*") // of mode 0600
	if err != nil {
		return err
	}
	defer os.Remove(tmp.Name())
	_, err = tmp.WriteString(line + "\n")
	if err = errors.Join(err, chownLikeFolder(tmp, dir), tmp.Sync(), tmp.Close()); err != nil {
		return err
	}
	if err := os.Link(tmp.Name(), path); err != nil { // unlike a rename, it replaces nothing
		return err
	}
	return atomicfile.SyncFolder(dir)
}

// chownLikeFolder gives a file created by root to the owner of the data folder, because the node
// may run as another user.
func chownLikeFolder(f *os.File, dir string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	var owner unix.Stat_t
	if err := unix.Stat(dir, &owner); err != nil {
		return err
	}
	return f.Chown(int(owner.Uid), int(owner.Gid))
}

// NewGossipKey returns a new key for cluster.keys_file, in base64, and its fingerprint.
func NewGossipKey() (key, fingerprint string) {
	raw := make([]byte, gossipKey)
	_, _ = rand.Read(raw) // it never fails
	return base64.StdEncoding.EncodeToString(raw), cluster.FingerprintOf(raw).String()
}
