package api

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// minTokenLength rejects tokens that are easy to guess.
const minTokenLength = 20

// token is one line of a tokens file. Only its hash stays in memory.
type token struct {
	hash    [sha256.Size]byte
	role    Role
	name    string
	expires time.Time // zero if it never expires
}

func (t token) caller() Caller {
	return Caller{Author: "token:" + t.name, Role: t.role, RoleSource: "tokens_file"}
}

// checkExpiry returns an error if the token has expired.
func (t token) checkExpiry(now time.Time) error {
	if t.expires.IsZero() || now.Before(t.expires) {
		return nil
	}
	return newError(http.StatusUnauthorized, "the token %s expired at %s: use a new token, or the Unix socket of the node", t.name, t.expiryText())
}

func (t token) expiryText() string { return t.expires.UTC().Format("2006-01-02 15:04 MST") }

// ExpiryAlarms returns an alarm for each token and certificate that expires within policy.ExpiryWarning, or has expired.
func (s *Server) ExpiryAlarms(now time.Time) []policy.AlarmStatus {
	var alarms []policy.AlarmStatus
	if config := s.credentials.Load().tls; config != nil {
		alarms = policy.CertificateAlarms("api.tls.cert_file", config.Certificates[0].Certificate, "run 'pharos reload'", now)
	}
	for _, t := range s.credentials.Load().tokens {
		since := t.expires.Add(-policy.ExpiryWarning)
		if t.expires.IsZero() || now.Before(since) {
			continue
		}
		a := policy.AlarmStatus{
			Code: policy.AlarmTokenExpiring, Severity: policy.Warning, Cause: "token/" + t.name, Shared: true, Since: since,
			Title:  fmt.Sprintf("the token %s (%s) expires at %s", t.name, t.role, t.expiryText()),
			Remedy: "replace or remove its line in api.tokens_file on every node, and run 'pharos reload' there",
		}
		if !now.Before(t.expires) {
			a.Stage, a.Since, a.Title = 1, t.expires, fmt.Sprintf("the token %s (%s) expired at %s", t.name, t.role, t.expiryText())
		}
		alarms = append(alarms, a)
	}
	return alarms
}

// tokens reads the tokens file. Each line is "TOKEN ROLE NAME [EXPIRY]"; # starts a comment. Its errors
// never contain a token.
func (f *files) tokens() []token {
	const key = "api.tokens_file"
	path := f.cfg.TokensFile
	data, err := bounded.ReadSecret(path, maxFileSize)
	if err != nil {
		f.fail(key, err)
		return nil
	}
	var tokens []token
	lines := bufio.NewScanner(bytes.NewReader(data))
	for n := 1; lines.Scan(); n++ {
		t, err := parseToken(lines.Text())
		if err == nil && t != nil && slices.ContainsFunc(tokens, func(other token) bool { return other.hash == t.hash || other.name == t.name }) {
			err = errors.New("an earlier line has the same token or name")
		}
		switch {
		case err != nil:
			f.fail(key, fmt.Errorf("%s:%d: %w", path, n, err))
		case t != nil:
			tokens = append(tokens, *t)
		}
	}
	if err := lines.Err(); err != nil {
		f.fail(key, fmt.Errorf("%s: %w", path, err))
	}
	return tokens
}

func parseToken(line string) (*token, error) {
	line, _, _ = strings.Cut(line, "#")
	fields := strings.Fields(line)
	if len(fields) == 0 {
		return nil, nil
	}
	if len(fields) != 3 && len(fields) != 4 {
		return nil, fmt.Errorf("%s: expected TOKEN ROLE NAME [EXPIRY]", words.Count(len(fields), "word"))
	}
	if len(fields[0]) < minTokenLength {
		return nil, fmt.Errorf("the token has %d characters: expected %d or more (openssl rand -hex 32)", len(fields[0]), minTokenLength)
	}
	role, err := policy.ParseRole(fields[1])
	if err != nil { // no word is quoted: the token may be in the wrong column
		return nil, errors.New("unknown role in the second word: expected read, operate, approve or admin")
	}
	if policy.Printable(fields[2]) != fields[2] { // it is the author in orders
		return nil, errors.New("the name has characters that are not printable")
	}
	t := &token{hash: sha256.Sum256([]byte(fields[0])), role: role, name: fields[2]}
	if len(fields) == 4 {
		t.expires, err = parseExpiry(fields[3])
	}
	return t, err
}

// parseExpiry reads a time, or a date for the start of that day in UTC.
func parseExpiry(text string) (time.Time, error) {
	for _, layout := range []string{time.DateOnly, time.RFC3339} {
		if at, err := time.Parse(layout, text); err == nil && !at.IsZero() {
			return at, nil
		}
	}
	return time.Time{}, errors.New("the fourth word is no expiry: expected a date such as 2027-03-31, or a time such as 2027-03-31T18:00:00+02:00")
}

func (a *credentials) tokenNamed(name string) (token, bool) {
	if i := slices.IndexFunc(a.tokens, func(t token) bool { return t.name == name }); i >= 0 {
		return a.tokens[i], true
	}
	return token{}, false
}

// findToken returns the token that a caller sent. Its run time does not reveal how much of a wrong
// token is right, because it always compares all hashes.
func findToken(tokens []token, presented string) (token, bool) {
	hash := sha256.Sum256([]byte(presented))
	found := -1
	for i := range tokens {
		found = subtle.ConstantTimeSelect(subtle.ConstantTimeCompare(tokens[i].hash[:], hash[:]), i, found)
	}
	if found < 0 {
		return token{}, false
	}
	return tokens[found], true
}
