package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/policy/words"
)

const controlTimeout = 5 * time.Second

// verbs has the names that each control command accepts, and its effect.
var verbs = map[string]struct {
	sites, links bool
	effect       string
}{
	"fail":      {sites: true, effect: "the load balancer answers 503."},
	"repair":    {sites: true, effect: "the load balancer works again."},
	"kill":      {sites: true, effect: "the node was killed and the load balancer does not listen."},
	"revive":    {sites: true, effect: "the node and the load balancer are running again."},
	"cut":       {links: true, effect: "cut. The sites at its ends can't reach each other."},
	"isolate":   {sites: true, effect: "all links are cut."},
	"reconnect": {sites: true, links: true, effect: "reconnected."},
}

// done describes the effect of a control command.
func done(verb, name string) string { return name + ": " + verbs[verb].effect }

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
func openControl(dir string, do func(ctx context.Context, verb, name string) error) (*control, error) {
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
	mux.HandleFunc("POST /{verb}/{name}", func(w http.ResponseWriter, r *http.Request) {
		verb, name := r.PathValue("verb"), r.PathValue("name")
		if !slices.Contains(Names(verb), name) {
			http.Error(w, fmt.Sprintf("can't %s %q", verb, name), http.StatusUnprocessableEntity)
			return
		}
		if err := do(r.Context(), verb, name); err != nil {
			http.Error(w, err.Error(), http.StatusUnprocessableEntity)
			return
		}
		_, _ = io.WriteString(w, done(verb, name))
	})
	return &control{l, &http.Server{Handler: mux, ReadHeaderTimeout: controlTimeout}}, nil
}

// Tell sends a control command to the demo in dir. It returns a sentence about the effect.
func Tell(ctx context.Context, dir, verb, name string) (string, error) {
	if !slices.Contains(Names(verb), name) {
		return "", fmt.Errorf("can't %s %q: expected %s", verb, name, strings.Join(Names(verb), ", "))
	}
	path := filepath.Join(dir, controlFile)
	client := &http.Client{Timeout: controlTimeout, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", path)
		},
	}}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://demo/"+verb+"/"+name, http.NoBody)
	if err != nil {
		return "", fmt.Errorf("demo: %w", err)
	}
	resp, err := client.Do(req)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) {
		return "", fmt.Errorf("no demo is running in %s: start one with 'pharos demo', or select its folder with --data-dir", dir)
	}
	if err != nil {
		return "", fmt.Errorf("demo: %w", err)
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
	if resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("demo: %s", strings.TrimSpace(string(text)))
	}
	return string(text), err
}
