package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// ErrNoCredentials is the error of a program or a service that does not issue credentials. It may do so later.
var ErrNoCredentials = errors.New("no credentials")

const (
	issueTimeout = 20 * time.Second // for a program or a service to issue credentials
	issuePause   = 5 * time.Second  // after it has failed
)

// Credentials describes the credentials of a bucket. It has no secret.
type Credentials struct {
	Bucket  string    `json:"bucket"`
	Source  string    `json:"source"`
	Expires time.Time `json:"expires,omitzero"` // zero if they do not expire, or if that is not known
	Error   string    `json:"error,omitempty"`  // of the last renewal
}

// issuer is a source of credentials.
type issuer struct {
	name  string
	fixed credentials.Value // if issue is nil
	issue func(context.Context) (credentials.Value, error)
}

// keychain has the current credentials from a file or from the role of the host. It renews them in the background after
// half of their lifetime, so requests wait only for the first credentials, or after all renewals have failed.
type keychain struct {
	file, profile, region string

	mu      sync.Mutex
	read    fs.FileInfo // of the file when it was read
	session *session    // nil until the file is read
}

// session is the state of an issuer. A changed file starts a new session.
type session struct {
	issuer
	value    credentials.Value
	usable   time.Time     // until then, a request reaches the store before value expires; zero: forever
	asked    time.Time     // when the last renewal ended
	renewAt  time.Time     // zero: never
	err      error         // of the last renewal
	renewing chan struct{} // closed at the end of the current renewal; nil if there is none
}

// keychains has one keychain for each source. Stores are opened for each run and each order, which must not all start a
// program or wait for a service.
var keychains sync.Map

// openKeychain returns the keychain of a bucket. It reads its file, but asks no program and no service.
func openKeychain(cfg S3) (*keychain, error) {
	shared, _ := keychains.LoadOrStore([3]string{cfg.CredentialsFile, cfg.Profile, cfg.Region},
		&keychain{file: cfg.CredentialsFile, profile: cfg.Profile, region: cfg.Region})
	k := shared.(*keychain)
	k.mu.Lock()
	defer k.mu.Unlock()
	return k, k.load()
}

// load starts a session if there is none, or if the file has changed. The caller holds mu.
func (k *keychain) load() error {
	if k.file == "" {
		if k.session == nil {
			k.session = newSession(hostRole(k.region))
		}
		return nil
	}
	now, err := os.Stat(k.file) // before the file is read, so a later change is noticed
	if err != nil {
		return fmt.Errorf("credentials: %w", err)
	}
	if was := k.read; was != nil && os.SameFile(now, was) {
		sameContent := now.ModTime().Equal(was.ModTime()) && now.Size() == was.Size()
		if sameContent && now.Mode() == was.Mode() {
			return nil
		}
	}
	from, err := readProfile(k.file, k.profile)
	k.read = nil
	if err == nil {
		k.read, k.session = now, newSession(from)
	}
	return err
}

func newSession(from issuer) *session {
	s := &session{issuer: from, value: from.fixed}
	if from.issue != nil {
		s.renewAt = time.Unix(0, 0)
	}
	return s
}

// current returns usable credentials, or else the last error and the channel of a renewal that has not ended.
func (k *keychain) current() (credentials.Value, <-chan struct{}, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if err := k.load(); err != nil {
		return credentials.Value{}, nil, err
	}
	s, now := k.session, time.Now().Round(0) // the wall clock also advances while the host is suspended
	if s.renewing == nil && !s.renewAt.IsZero() && !now.Before(s.renewAt) {
		s.renewing = make(chan struct{})
		new(supervise.WaitGroup).Go(context.Background(), func() { k.renew(s) }) // it ends within issueTimeout
	}
	switch {
	case s.value.AccessKeyID != "" && (s.usable.IsZero() || now.Before(s.usable)):
		return s.value, nil, nil
	case s.renewing != nil:
		return credentials.Value{}, s.renewing, s.err
	}
	return credentials.Value{}, nil, s.err
}

// renew asks the issuer once. After an error, the former credentials stay in use until they expire.
func (k *keychain) renew(s *session) {
	ctx, cancel := context.WithTimeout(context.Background(), issueTimeout)
	defer cancel()
	v, err := s.issue(ctx)
	now := time.Now().Round(0)
	life := v.Expiration.Sub(now)
	switch {
	case err != nil && ctx.Err() != nil:
		err = fmt.Errorf("no answer within %s", issueTimeout)
	case err != nil:
	case v.AccessKeyID == "" || v.SecretAccessKey == "": // requests would be anonymous
		err = errors.New("found no access key and secret key in the answer")
	case !v.Expiration.IsZero() && life < time.Second:
		err = fmt.Errorf("they expired at %s: check the clock of this host", v.Expiration.UTC().Format(time.DateTime))
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	close(s.renewing)
	s.renewing, s.asked = nil, now
	if err != nil {
		// The cause is not wrapped: a timeout or a missing file of the issuer is not one of the request.
		s.err, s.renewAt = fmt.Errorf("%w from %s: %s", ErrNoCredentials, s.name, err.Error()), now.Add(issuePause)
		return
	}
	v.SignerType = credentials.SignatureV4
	s.value, s.err, s.usable, s.renewAt = v, nil, time.Time{}, time.Time{}
	if !v.Expiration.IsZero() {
		s.usable, s.renewAt = v.Expiration.Add(-min(life/10, time.Minute)), now.Add(life/2)
	}
}

// rejected makes a renewal due, at most once a minute. Credentials can be revoked or rotated before they expire.
func (k *keychain) rejected() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if s := k.session; s.issue != nil && time.Since(s.asked) >= time.Minute {
		s.renewAt = s.asked
	}
}

func (k *keychain) describe(bucket string) Credentials {
	k.mu.Lock()
	defer k.mu.Unlock()
	c := Credentials{Bucket: bucket, Source: k.session.name, Expires: k.session.value.Expiration}
	if k.session.err != nil {
		c.Error = k.session.err.Error()
	}
	return c
}

// provider passes the credentials of a keychain to one client, which asks it before it signs a request.
type provider struct {
	keys  *keychain
	given credentials.Value
}

func (p *provider) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	return p.Retrieve()
}

// Retrieve returns the current credentials. It waits for them if there are none, but only briefly after a failure:
// minio-go blocks other requests meanwhile, whatever their deadlines.
func (p *provider) Retrieve() (credentials.Value, error) {
	for {
		v, renewed, err := p.keys.current()
		if renewed == nil {
			p.given = v
			return v, err
		}
		var impatient <-chan time.Time
		if err != nil {
			impatient = time.After(time.Second)
		}
		select {
		case <-renewed:
		case <-impatient:
			return v, err
		}
	}
}

// IsExpired reports whether the client must call Retrieve.
func (p *provider) IsExpired() bool {
	v, _, _ := p.keys.current() // Retrieve returns the error
	return v.AccessKeyID == "" || v != p.given
}
