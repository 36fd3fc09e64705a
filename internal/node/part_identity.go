package node

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync"
	"time"

	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
)

// identityCheck compares the node's signing key with its file and with the configuration.
type identityCheck struct {
	key   ed25519.PrivateKey
	log   *slog.Logger
	fault fault

	mu       sync.Mutex
	settings *config.Settings
}

func (n *Node) identityPart(b *builder) (part, error) {
	key, err := loadIdentity(b.settings)
	c := &identityCheck{key: key, log: n.log, settings: b.settings}
	c.report(err)
	n.identity = c
	return part{
		name: "identity", run: c.run, stopWithin: stopWithin,
		fixed: func(s *config.Settings) []setting {
			return []setting{{"the node's name", s.Node.Name}, {"the node's site", s.Node.Site}, {"node.key_file", s.KeyFile}}
		},
		apply: infallible(func(s *config.Settings) {
			c.mu.Lock()
			c.settings = s
			c.mu.Unlock()
			c.check()
		}),
		alarms: func() []policy.AlarmStatus {
			return c.fault.alarm(policy.AlarmStatus{
				Code: policy.AlarmKeyInvalid, Severity: policy.Critical, Cause: "identity",
				Title:  "the other nodes reject its messages",
				Remedy: c.remedy(),
			})
		},
	}, nil
}

// remedy returns the next step that makes other nodes accept the key. A node that can't read its key has a temporary key, which
// must not get into the configuration.
func (c *identityCheck) remedy() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, err := c.fault.get(); !errors.As(err, new(*configuredKeyError)) {
		return fmt.Sprintf("repair %s or restore it from a backup, then restart the node", c.settings.KeyFile)
	}
	return fmt.Sprintf("set public_key: %q under nodes.%s on every node, then reload each", PublicText(c.key.Public().(ed25519.PublicKey)), c.settings.Node.Name)
}

// run repeats a failed check until it succeeds.
func (c *identityCheck) run(ctx context.Context) error {
	return every(ctx, identityRetry, func() {
		if _, err := c.fault.get(); err != nil {
			c.check()
		}
	})
}

// check compares the keys and writes the key file if it is missing.
func (c *identityCheck) check() {
	c.mu.Lock()
	defer c.mu.Unlock()
	err := checkKeyFile(c.settings.KeyFile, c.key)
	if err == nil {
		err = checkConfiguredKey(c.settings, c.key)
	}
	c.report(err)
}

func (c *identityCheck) report(err error) {
	switch changed := c.fault.set(err); {
	case changed && err == nil:
		c.log.Info("the node's key matches the configuration again")
	case changed:
		c.log.Error("the node's key is not valid: other nodes reject its messages", "error", err)
	}
}

// identityRetry is the interval between two checks after a failure.
const identityRetry = 2 * time.Second

// loadIdentity returns the node's key and the reason why other nodes reject it, or nil. If the
// file can't be read or created it returns a temporary key, because DNS must not wait for a disk.
func loadIdentity(settings *config.Settings) (ed25519.PrivateKey, error) {
	key, err := LoadIdentity(settings.KeyFile)
	if errors.Is(err, fs.ErrNotExist) {
		key, err = MakeIdentity(settings.KeyFile)
	}
	if key == nil {
		_, key, _ = ed25519.GenerateKey(nil) // it never fails
	}
	if err == nil {
		err = checkConfiguredKey(settings, key)
	}
	return key, err
}

// configuredKeyError reports that the configuration has another public key than the node.
type configuredKeyError struct{ error }

func (e *configuredKeyError) Unwrap() error { return e.error }

// keyProblem returns an error about the key that the first screen shows.
func keyProblem(format string, args ...any) error {
	return policy.Problems{{Text: fmt.Sprintf(format, args...)}}
}

// checkConfiguredKey returns a *configuredKeyError if the key is not the key in the configuration.
func checkConfiguredKey(settings *config.Settings, key ed25519.PrivateKey) error {
	public := key.Public().(ed25519.PublicKey)
	if want := settings.Node.PublicKey; len(want) > 0 && !want.Equal(public) {
		return &configuredKeyError{keyProblem("nodes.%s.public_key is %s, but the key in %s is %s",
			settings.Node.Name, PublicText(want), settings.KeyFile, PublicText(public))}
	}
	return nil
}

// checkKeyFile returns an error if the file does not have the running node's key. It creates a
// missing file.
func checkKeyFile(path string, key ed25519.PrivateKey) error {
	kept, err := LoadIdentity(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return saveIdentity(path, key)
	case err == nil && !kept.Equal(key):
		return keyProblem("the key in %s is %s, but this node signs with %s since its start: restart it",
			path, PublicText(kept.Public().(ed25519.PublicKey)), PublicText(key.Public().(ed25519.PublicKey)))
	}
	return err
}
