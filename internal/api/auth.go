package api

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/admit"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// credentials decide the role of a caller. They are read from the configuration and its files, and
// replaced as a whole by a reload.
type credentials struct {
	uid     uint32 // user of the node
	user    string // its name
	groups  Grants // Unix groups
	clients Grants // common names of certificates
	tokens  []token
	ended   *endedSessions // of the server: they outlast a reload
	tls     *tls.Config    // nil if there is no TLS listener
}

// FileError reports a file of the configuration that can't be used.
type FileError struct {
	Key string // key that names the file, such as api.tls.cert_file
	Err error
}

func (e FileError) Error() string { return e.Key + ": " + e.Err.Error() }
func (e FileError) Unwrap() error { return e.Err }

// Unavailable reports whether the file is missing or this user may not read it. A check of
// the configuration on another machine only warns about such a file.
func (e FileError) Unavailable() bool {
	return errors.Is(e.Err, fs.ErrNotExist) || errors.Is(e.Err, fs.ErrPermission)
}

// FileErrors lists all files that can't be used, in the order of their keys in Config.
type FileErrors []FileError

func (e FileErrors) Error() string { return strings.Join(words.Each(e, FileError.Error), "; ") }

// files reads the files of the configuration and collects the errors.
type files struct {
	cfg    Config
	errors FileErrors
}

func (f *files) fail(key string, err error) {
	f.errors = append(f.errors, FileError{Key: key, Err: err})
}

// read returns the content of the file that a key names, or nil if it can't be read.
func (f *files) read(key, path string, readFile func(string, int) ([]byte, error)) []byte {
	data, err := readFile(path, maxFileSize)
	if err != nil {
		f.fail(key, err)
		return nil
	}
	return data
}

// readCredentials reads the files of the configuration. Its error is FileErrors.
func readCredentials(cfg Config) (*credentials, error) {
	a := &credentials{uid: uint32(os.Geteuid()), groups: cfg.Groups, clients: cfg.Clients}
	a.user = userName(a.uid)
	f := files{cfg: cfg}
	if len(cfg.Listen) > 0 {
		a.tls = f.tls()
	}
	if cfg.TokensFile != "" {
		a.tokens = f.tokens()
	}
	if len(f.errors) > 0 {
		return nil, f.errors
	}
	return a, nil
}

func (f *files) tls() *tls.Config {
	t := &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: []string{"h2", "http/1.1"}}
	set := f.cfg.TLS
	certPEM := f.read("api.tls.cert_file", set.CertFile, bounded.ReadFile)
	keyPEM := f.read("api.tls.key_file", set.KeyFile, bounded.ReadSecret)
	if certPEM != nil && keyPEM != nil {
		cert, err := tls.X509KeyPair(certPEM, keyPEM)
		if err != nil {
			f.fail("api.tls.cert_file", fmt.Errorf("%s with key %s: %w", set.CertFile, set.KeyFile, err))
		}
		t.Certificates = []tls.Certificate{cert}
	}
	if set.ClientCAFile == "" {
		return t
	}
	if pem := f.read("api.tls.client_ca_file", set.ClientCAFile, bounded.ReadFile); pem != nil {
		t.ClientCAs = x509.NewCertPool()
		if !t.ClientCAs.AppendCertsFromPEM(pem) {
			f.fail("api.tls.client_ca_file", fmt.Errorf("%s: no certificate in it", set.ClientCAFile))
		}
	}
	t.ClientAuth = tls.VerifyClientCertIfGiven // the caller may send a token instead
	return t
}

// maxFileSize limits the files of the configuration, in bytes.
const maxFileSize = 4 << 20

// highestRole returns the highest role of the names for which is returns true, and the name that
// has it.
func highestRole(g Grants, is func(name string) bool) (Role, string) {
	for role := Admin; role > NoRole; role-- {
		if i := slices.IndexFunc(namesWithRole(g, role), is); i >= 0 {
			return role, namesWithRole(g, role)[i]
		}
	}
	return NoRole, ""
}

func namesWithRole(g Grants, role Role) []string {
	return map[Role][]string{Read: g.Read, Operate: g.Operate, Approve: g.Approve, Admin: g.Admin}[role]
}

// describeGrants lists the names with their roles, for error messages.
func describeGrants(g Grants) string {
	var all []string
	for role := Read; role <= Admin; role++ {
		for _, name := range namesWithRole(g, role) {
			all = append(all, name+" ("+role.String()+")")
		}
	}
	return cmp.Or(strings.Join(all, ", "), "none")
}

// unixCaller returns the caller behind the Unix socket. Root has the role admin, because it can
// become the node's user.
func (a *credentials) unixCaller(p peerCredentials) Caller {
	c := Caller{Author: userName(p.uid)}
	c.User = a.userOf(c.Author)
	if p.uid == 0 {
		c.User = a.userOf("root")
	}
	c.User.UID = fmt.Sprintf("uid:%d", p.uid)
	switch {
	case p.uid == a.uid:
		c.Role, c.RoleSource = Admin, "the node runs as this user"
	case p.uid == 0:
		c.Role, c.RoleSource = Admin, "root"
	default:
		role, group := highestRole(a.groups, p.inGroup)
		c.Role, c.RoleSource = role, "group "+group
		if role == NoRole {
			c.RoleSource = "groups with a role (api.groups): " + describeGrants(a.groups)
		}
	}
	return c
}

// userOf returns the user with the name of an account, a token or a certificate. Root and the node's own
// user are one user.
func (a *credentials) userOf(author string) policy.User {
	name := author
	if kind, rest, _ := strings.Cut(author, ":"); kind == "token" || kind == "cert" {
		name = rest
	}
	if name = strings.ToLower(name); name == "root" || name == strings.ToLower(a.user) {
		return policy.User{Name: "root", Alias: strings.ToLower(a.user)}
	}
	return policy.User{Name: name}
}

// bearerToken returns the token in the Authorization header, and whether the header has a token.
func bearerToken(r *http.Request) (string, bool) {
	scheme, given, ok := strings.Cut(r.Header.Get("Authorization"), " ")
	return strings.TrimSpace(given), ok && strings.EqualFold(scheme, "bearer")
}

// tlsCaller returns the caller with a bearer token, else with a session, else with a client certificate.
func (a *credentials) tlsCaller(r *http.Request) (Caller, error) {
	if given, ok := bearerToken(r); ok {
		t, ok := findToken(a.tokens, given)
		if !ok {
			return Caller{}, newError(http.StatusUnauthorized, "unknown token")
		}
		return t.caller(), t.checkExpiry(time.Now())
	}
	if t, ok := a.sessionToken(r, time.Now()); ok {
		c := t.caller()
		c.Session = true
		return c, nil
	}
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		return Caller{}, newError(http.StatusUnauthorized, "expected a client certificate or a bearer token")
	}
	if err := a.verifyCertificate(r.TLS.PeerCertificates); err != nil {
		return Caller{}, newError(http.StatusUnauthorized, "the client certificate is no longer valid: %s", err)
	}
	subject := r.TLS.VerifiedChains[0][0].Subject
	if subject.CommonName == "" {
		return Caller{}, newError(http.StatusUnauthorized, "the client certificate has no common name")
	}
	c := Caller{Author: "cert:" + subject.CommonName}
	c.Role, _ = highestRole(a.clients, func(name string) bool { return name == subject.CommonName })
	c.RoleSource = "api.clients"
	if c.Role == NoRole {
		c.RoleSource = "api.clients does not contain this common name"
	}
	return c, nil
}

// verifyCertificate checks a certificate again for each request, because it may have expired since
// the handshake, or a reload may have removed its authority.
func (a *credentials) verifyCertificate(chain []*x509.Certificate) error {
	if a.tls == nil || a.tls.ClientCAs == nil {
		return errors.New("client certificates are not enabled")
	}
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{
		Roots: a.tls.ClientCAs, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	return err
}

// Keys of context values.
type (
	peerKey   struct{} // of a connection: peerCredentials, or an error
	callerKey struct{} // of a request: Caller, or an error
	againKey  struct{} // of a request: func() context.Context, identifies the caller again
	stopKey   struct{} // of a server: <-chan struct{}, closed when it stops
)

// connContext adds a connection to its context, and the peer credentials if it is a Unix socket. A
// user with a role is authenticated before the first request.
func (s *Server) connContext(ctx context.Context, c net.Conn) context.Context {
	ctx = admit.ConnContext(ctx, c)
	if secured, is := c.(*tls.Conn); is {
		return context.WithValue(ctx, budgetKey{}, &budget{conn: secured.NetConn()})
	}
	plain := c.(*admit.Conn)
	p, err := readPeer(plain.Conn.(*net.UnixConn))
	if err != nil {
		return context.WithValue(ctx, peerKey{}, err)
	}
	if caller := s.credentials.Load().unixCaller(p); caller.Role > NoRole {
		plain.Authenticated(caller.Author)
	}
	return context.WithValue(ctx, peerKey{}, p)
}

// identify adds the caller of a request to its context.
func (a *credentials) identify(r *http.Request) context.Context {
	var found any
	switch p := r.Context().Value(peerKey{}).(type) {
	case peerCredentials:
		found = a.unixCaller(p)
	case error:
		found = newError(http.StatusForbidden, "can't read the peer credentials of the connection: %s", p)
	default:
		c, err := a.tlsCaller(r)
		c.User = a.userOf(c.Author)
		if found = c; err != nil {
			found = err
		}
	}
	return context.WithValue(r.Context(), callerKey{}, found)
}

// authenticate adds the caller of a new request to its context, and logs unknown bearer tokens.
// The Unix socket ignores tokens.
func (s *Server) authenticate(r *http.Request) context.Context {
	if given, ok := bearerToken(r); ok && r.Context().Value(peerKey{}) == nil {
		if _, err := s.checkToken(r.RemoteAddr, given); err != nil {
			return context.WithValue(r.Context(), callerKey{}, err)
		}
	}
	return s.credentials.Load().identify(r)
}

// CallerOf returns the caller of the request with this context.
func CallerOf(ctx context.Context) (Caller, error) {
	switch v := ctx.Value(callerKey{}).(type) {
	case Caller:
		return v, nil
	case error:
		return Caller{}, v
	default:
		return Caller{}, errors.New("the request has no caller")
	}
}

// CurrentCaller returns the caller of a long request by the present credentials. It fails once a token, a certificate or a
// session is no longer valid.
func CurrentCaller(ctx context.Context) (Caller, error) {
	again, ok := ctx.Value(againKey{}).(func() context.Context)
	if !ok {
		return Caller{}, errors.New("the request has no caller")
	}
	return CallerOf(again())
}

// Stopping returns a channel that is closed when the server of a request stops. It then waits for long requests.
func Stopping(ctx context.Context) <-chan struct{} {
	stop, _ := ctx.Value(stopKey{}).(<-chan struct{})
	return stop
}

// CheckFiles reads the tokens, certificates and keys that cfg names. It returns the errors that
// would keep HTTPS closed, or nil.
func CheckFiles(cfg Config) FileErrors {
	_, err := readCredentials(cfg)
	found, _ := errors.AsType[FileErrors](err)
	return found
}
