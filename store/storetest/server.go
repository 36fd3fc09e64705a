// Package storetest tests stores: one suite for all implementations, and a real S3 server.
//
// The server is versitygw, or with PHAROS_S3=minio the MinIO server, whose first start builds it for some minutes.
// With PHAROS_S3=seaweedfs it is SeaweedFS, whose first start installs it with micromamba.
package storetest

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/store"
)

// The credentials of the server.
const (
	AccessKey = "pharos"
	SecretKey = "pharos-secret"
)

// Server is a running S3 server. Each folder in Dir is a bucket, except with SeaweedFS.
type Server struct {
	URL             string
	Dir             string
	CredentialsFile string
	CAFile          string // empty without TLS

	address string
	options []string
	users   string // folder with the further accounts of versitygw, or empty
	log     testkit.Log
	process *host.Process
}

// StartServer starts the server, which ends with the test. The options are those of versitygw's POSIX backend.
func StartServer(t testing.TB, options ...string) *Server {
	t.Helper()
	s := newServer(t, options)
	s.start(t)
	return s
}

func newServer(t testing.TB, options []string) *Server {
	t.Helper()
	dir := t.TempDir()
	s := &Server{Dir: filepath.Join(dir, "buckets"), CredentialsFile: filepath.Join(dir, "credentials"), address: testkit.FreeAddress(t).String(), options: options}
	s.URL = "http://" + s.address
	if err := os.Mkdir(s.Dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(s.CredentialsFile, []byte(AccessKey+" "+SecretKey+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.log = testkit.NewLog(t, "the S3 server")
	return s
}

// Restart kills the server with SIGKILL and starts it again.
func (s *Server) Restart(t testing.TB) {
	t.Helper()
	s.Kill()
	s.start(t)
}

// command returns the command that runs the server.
func (s *Server) command(t testing.TB) *exec.Cmd {
	t.Helper()
	peers, certs := testkit.Path(t, "integration/peers"), filepath.Dir(s.CAFile)
	if IsMinIO() {
		cmd := exec.Command(filepath.Join(peers, "minio"), "server", "--quiet", "--address", s.address, s.Dir)
		cmd.Env = append(os.Environ(), "MINIO_ROOT_USER="+AccessKey, "MINIO_ROOT_PASSWORD="+SecretKey, "MINIO_DOMAIN="+domain)
		if s.CAFile != "" {
			cmd.Args = append(cmd.Args, "--certs-dir", certs)
		}
		return cmd
	}
	if IsSeaweedFS() {
		return s.seaweedFS(t, peers)
	}
	arguments := []string{"--access", AccessKey, "--secret", SecretKey, "--port", s.address, "--quiet"}
	if s.users != "" {
		arguments = append(arguments, "--iam-dir", s.users)
	}
	if s.CAFile != "" {
		arguments = append(arguments, "--cert", s.CAFile, "--key", filepath.Join(certs, keyFile), "--virtual-domain", strings.TrimPrefix(s.URL, "https://"))
	}
	return exec.Command(filepath.Join(peers, "versitygw"), slices.Concat(arguments, []string{"posix"}, s.options, []string{s.Dir})...)
}

func (s *Server) start(t testing.TB) {
	t.Helper()
	s.process = testkit.Start(t, nil, s.command(t), s.log)
	s.wait(t)
}

// Kill kills the server with SIGKILL. Restart starts it again.
func (s *Server) Kill() { _ = s.process.Kill() }

// Unreliable returns the URL of a proxy for the server. It breaks each connection after so many bytes from the server.
func (s *Server) Unreliable(t testing.TB, bytes int64) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	pass := func(client net.Conn) {
		defer func() { _ = client.Close() }()
		server, err := net.Dial("tcp", s.address)
		if err != nil {
			return
		}
		defer func() { _ = server.Close() }()
		go func() { _, _ = io.Copy(server, client) }()
		_, _ = io.CopyN(client, server, bytes)
	}
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go pass(client)
		}
	}()
	return "http://" + l.Addr().String()
}

// WithoutConditions returns the URL of a proxy that removes the conditions from writes, because some servers ignore them.
func (s *Server) WithoutConditions(t testing.TB) string {
	t.Helper()
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host = "http", s.address
		if r.In.Method == http.MethodPut || r.In.Method == http.MethodPost {
			r.Out.Header.Del("If-Match")
			r.Out.Header.Del("If-None-Match")
			r.Out = signer.SignV4(*r.Out, AccessKey, SecretKey, "", "us-east-1")
		}
	}})
	t.Cleanup(proxy.Close)
	return proxy.URL
}

// Guarded returns the URL of a proxy that passes only the requests for which admit returns true.
func (s *Server) Guarded(t testing.TB, admit func(*http.Request) bool) string {
	t.Helper()
	return s.Refusing(t, func(r *http.Request) (int, string) {
		if admit(r) {
			return 0, ""
		}
		return http.StatusForbidden, ""
	})
}

// Refusing returns the URL of a proxy that answers with the status and the S3 error code of refuse, unless that status is 0.
func (s *Server) Refusing(t testing.TB, refuse func(*http.Request) (status int, code string)) string {
	t.Helper()
	pass := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", s.address }}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, code := refuse(r)
		if status == 0 {
			pass.ServeHTTP(w, r)
			return
		}
		_, _ = io.Copy(io.Discard, r.Body)
		w.WriteHeader(status)
		if code != "" {
			_, _ = io.WriteString(w, "<Error><Code>"+code+"</Code><Message>refused by the proxy</Message></Error>")
		}
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL
}

// wait returns when the server answers. The first run builds it.
func (s *Server) wait(t testing.TB) {
	t.Helper()
	client := &http.Client{Timeout: time.Second, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	testkit.Within(t, 15*time.Minute, testkit.WhileRunning(s.process, func() error {
		resp, err := client.Get(s.URL)
		if err != nil {
			return err
		}
		_ = resp.Body.Close()
		if resp.StatusCode == http.StatusServiceUnavailable {
			return errors.New("the S3 server is still starting")
		}
		return nil
	}))
}

// Bucket creates a bucket that is named after the test and the given word, and returns it.
func (s *Server) Bucket(t testing.TB, word string) store.Store {
	t.Helper()
	b, err := store.OpenS3(s.Settings(t, word))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// Settings creates the same bucket and returns its settings.
func (s *Server) Settings(t testing.TB, word string) store.S3 {
	t.Helper()
	name := strings.ToLower(regexp.MustCompile("[^A-Za-z0-9]+").ReplaceAllString(t.Name(), "-"))
	name = "b" + name[max(0, len(name)-40):] + "-0" + word
	if IsSeaweedFS() {
		s.makeBucket(t, name)
	} else if err := os.MkdirAll(filepath.Join(s.Dir, name), 0o755); err != nil {
		t.Fatal(err)
	}
	return store.S3{Endpoint: s.URL, Bucket: name, CredentialsFile: s.CredentialsFile, CAFile: s.CAFile, VirtualHost: s.CAFile != ""}
}

// IsMinIO reports whether the S3 server is MinIO.
// docs/reference/replication.md lists its differences.
func IsMinIO() bool { return os.Getenv("PHAROS_S3") == "minio" }
