package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/policy/words"
)

const (
	controlTimeout = 5 * time.Second
	errorTrailer   = "Demo-Error" // a command can fail after its first lines, when the status has been sent
)

// verbs has the names that each control command accepts, and its effect.
var verbs = map[string]struct {
	sites, links bool
	repairs      bool
	effect       string
	withDatabase string // replaces effect
}{
	"fail":   {sites: true, effect: "the load balancer answers 503."},
	"repair": {sites: true, repairs: true, effect: "the load balancer works again."},
	"kill": {
		sites: true, effect: "the node was killed and the load balancer does not listen.",
		withDatabase: "the node, the load balancer and the database were killed.",
	},
	"revive": {
		sites: true, repairs: true, effect: "the node and the load balancer are running again.",
		withDatabase: "the node, the load balancer and the database are running again.",
	},
	"cut":       {links: true, effect: "cut. The sites at its ends can't reach each other."},
	"isolate":   {sites: true, effect: "all links are cut."},
	"reconnect": {sites: true, links: true, repairs: true, effect: "reconnected."},
}

// serverVerbs are the commands with which the nodes control the database server of a site.
var serverVerbs = []string{"rebuild", "stop-database", "start-database"}

// done describes the effect of a control command.
func done(verb, name string, database bool) string {
	v := verbs[verb]
	if database && v.withDatabase != "" {
		return name + ": " + v.withDatabase
	}
	return name + ": " + v.effect
}

// checkCommand returns an error if a verb does not accept one of the names.
func checkCommand(verb string, names []string) error {
	for _, name := range names {
		if !slices.Contains(serverVerbs, verb) && !slices.Contains(Names(verb), name) {
			return fmt.Errorf("can't %s %q: expected %s", verb, name, strings.Join(Names(verb), ", "))
		}
	}
	return nil
}

// Names returns the sites and links that a verb accepts.
func Names(verb string) []string {
	var names []string
	if verbs[verb].sites {
		names = words.Each(sites, func(s site) string { return s.name })
	}
	if verbs[verb].links {
		names = append(names, words.Each(links, func(l link) string { return l.Name })...)
	}
	return names
}

// control is the Unix socket that accepts control commands. Only the demo's user can open it.
type control struct {
	listener net.Listener
	http     *http.Server
}

// openControl opens the control socket. It returns an error if another demo runs in the folder.
func openControl(dir string, do func(ctx context.Context, out io.Writer, verb string, names []string) error) (*control, error) {
	path := filepath.Join(dir, controlFile)
	if c, err := net.DialTimeout("unix", path, controlTimeout); err == nil {
		_ = c.Close()
		return nil, fmt.Errorf("a demo is already running in %s: end it, or select another folder with --data-dir", dir)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("demo: %w", err)
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, fmt.Errorf("demo: %w", err)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(fmt.Errorf("demo: %w", err), l.Close())
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /{verb}", func(w http.ResponseWriter, r *http.Request) {
		verb, names := r.PathValue("verb"), r.URL.Query()["name"]
		w.Header().Set("Trailer", errorTrailer)
		err := checkCommand(verb, names)
		if err == nil {
			err = do(r.Context(), flushing{w}, verb, names)
		}
		if err != nil {
			w.Header().Set(errorTrailer, url.QueryEscape(err.Error()))
		}
	})
	return &control{l, &http.Server{Handler: mux, ReadHeaderTimeout: controlTimeout}}, nil
}

// flushing sends each write at once, so that a command shows its effect before it waits.
type flushing struct{ http.ResponseWriter }

func (f flushing) Write(p []byte) (int, error) {
	n, err := f.ResponseWriter.Write(p)
	return n, errors.Join(err, http.NewResponseController(f.ResponseWriter).Flush())
}

// Tell sends a control command to the demo in dir, and writes the lines about its effect to out. The
// demo limits the time of each command.
func Tell(ctx context.Context, dir string, out io.Writer, verb string, names ...string) error {
	if err := checkCommand(verb, names); err != nil {
		return err
	}
	path := filepath.Join(dir, controlFile)
	client := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", path)
		},
	}}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://demo/"+verb+"?"+url.Values{"name": names}.Encode(), http.NoBody)
	if err != nil {
		return fmt.Errorf("demo: %w", err)
	}
	resp, err := client.Do(req)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Errorf("no demo is running in %s: start one with 'pharos demo', or select its folder with --data-dir", dir)
	}
	if err != nil {
		return fmt.Errorf("demo: %w", err)
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(resp.Body)
		return fmt.Errorf("demo: %s", strings.TrimSpace(string(text)))
	}
	if _, err := io.Copy(out, resp.Body); err != nil {
		return fmt.Errorf("the demo has ended: %w", err)
	}
	if text, _ := url.QueryUnescape(resp.Trailer.Get(errorTrailer)); text != "" {
		return fmt.Errorf("demo: %s", text)
	}
	return nil
}
