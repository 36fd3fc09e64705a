package replication

import (
	"bytes"
	"cmp"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/store"
)

// recorder is a proxy for an S3 server. It counts the parts of multipart uploads, and can delay writes.
type recorder struct {
	*httptest.Server
	proxy *httputil.ReverseProxy

	mu       sync.Mutex        // guards the fields below
	parts    map[string]*sends // by path and number
	unjoined map[string]bool   // the paths whose request to join their parts was broken off
	released chan struct{}     // nil: writes are not delayed
	delayed  int               // writes that wait for their release, or for their answer
	late     map[int]int       // delayed writes by the status of their answer
}

// sends counts the requests with a part, and the answers that confirm it.
type sends struct{ sent, stored int }

func newRecorder(t *testing.T, to string) *recorder {
	t.Helper()
	server, err := url.Parse(to)
	if err != nil {
		t.Fatal(err)
	}
	p := &recorder{parts: map[string]*sends{}, unjoined: map[string]bool{}, late: map[int]int{}}
	transport := &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 100}
	p.proxy = &httputil.ReverseProxy{
		Transport: transport,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(server)
			r.Out.Host = r.In.Host // it is signed
		},
		ModifyResponse: func(r *http.Response) error {
			if part(r.Request) != "" && r.StatusCode == http.StatusOK {
				p.count(part(r.Request), func(s *sends) { s.stored++ })
			}
			return nil
		},
		ErrorHandler: func(_ http.ResponseWriter, r *http.Request, _ error) {
			p.mu.Lock()
			defer p.mu.Unlock()
			if r.Method == http.MethodPost && r.URL.Query().Has("uploadId") {
				p.unjoined[r.URL.Path] = true
			}
			panic(http.ErrAbortHandler) // breaks the connection
		},
	}
	p.Server = httptest.NewServer(p)
	t.Cleanup(func() {
		p.release()
		p.CloseClientConnections()
		p.Close()
		transport.CloseIdleConnections()
	})
	return p
}

func (p *recorder) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case part(r) != "":
		p.count(part(r), func(s *sends) { s.sent++ })
		p.proxy.ServeHTTP(w, r)
	case !strings.Contains(r.URL.Path, "/"+store.Folder) && (r.Method == http.MethodPut || r.Method == http.MethodPost && r.URL.Query().Has("uploadId")):
		p.write(&answer{ResponseWriter: w}, r)
	default:
		p.proxy.ServeHTTP(w, r)
	}
}

// part names the part that a request sends. It is empty for other requests.
func part(r *http.Request) string {
	number := r.URL.Query().Get("partNumber")
	if r.Method != http.MethodPut || number == "" {
		return ""
	}
	return r.URL.Path + " part " + number
}

func (p *recorder) count(part string, change func(*sends)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.parts[part] == nil {
		p.parts[part] = &sends{}
	}
	change(p.parts[part])
}

// write passes on a request that creates or replaces an object, after its release.
func (p *recorder) write(a *answer, r *http.Request) {
	p.mu.Lock()
	released := p.released
	p.mu.Unlock()
	if released == nil {
		p.proxy.ServeHTTP(a, r)
		return
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	p.mu.Lock()
	p.delayed++
	p.mu.Unlock()
	<-released
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.delayed--
		p.late[a.status]++
	}()
	p.proxy.ServeHTTP(a, r)
}

// answer notes the status of a response.
type answer struct {
	http.ResponseWriter
	status int // 0 if there is none
}

func (a *answer) WriteHeader(status int) {
	a.status = cmp.Or(a.status, status)
	a.ResponseWriter.WriteHeader(status)
}

// delay holds back all writes of objects until release.
func (p *recorder) delay() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.released = make(chan struct{})
}

func (p *recorder) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.released != nil {
		close(p.released)
		p.released = nil
	}
}

// waiting returns the number of delayed writes that have no answer yet.
func (p *recorder) waiting() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.delayed
}

// until returns within a millisecond after a condition is fulfilled, so that a failure hits that moment.
func until(t *testing.T, what string, ok func() bool) {
	t.Helper()
	if err := (testkit.Poll{For: timeout, Every: time.Millisecond}).Until(testkit.True(what, ok)); err != nil {
		t.Fatal(err)
	}
}

// stored returns how many parts of an object the server has confirmed.
func (p *recorder) stored(key string) (n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for part, s := range p.parts {
		if s.stored > 0 && strings.Contains(part, "/"+key+" ") {
			n++
		}
	}
	return n
}
