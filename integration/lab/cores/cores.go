// Package cores runs BIRD and FRR as core routers on hosts of a lab, with the example configurations
// of deploy/cores. Its user starts and kills them, and closes their hosts.
package cores

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
)

// startWithin is far longer than a daemon needs to open its terminal.
const startWithin = time.Minute

// frrPrograms is the folder of FRR's daemons in Debian.
const frrPrograms = "/usr/lib/frr/"

// Router is a core router.
type Router struct {
	*host.Host
	Protocol string // of its BGP routes in the kernel's table

	dir      string
	resetAll []string // command that resets all sessions
	daemons  func() error
	running  []*host.Process
}

// NewBIRD prepares BIRD with an example configuration. In its text, each odd argument is replaced by
// the one after it. All files are in dir.
func NewBIRD(h *host.Host, example, dir string, replace ...string) (*Router, error) {
	replace = append(replace, "log syslog all", fmt.Sprintf("log %q all", filepath.Join(dir, "log")))
	file, socket := filepath.Join(dir, "bird.conf"), filepath.Join(dir, "socket")
	r, err := newRouter(h, example, file, replace)
	r.Protocol, r.resetAll = "bird", []string{"birdc", "-s", socket, "restart all"}
	r.daemons = func() error { return r.start("bird", "-f", "-c", file, "-s", socket) }
	return r, err
}

// NewFRR prepares FRR in the same way.
func NewFRR(h *host.Host, example, dir string, replace ...string) (*Router, error) {
	r, err := newRouter(h, example, filepath.Join(dir, "frr.conf"), replace)
	r.Protocol, r.resetAll = "bgp", []string{"vtysh", "--vty_socket", dir, "-c", "clear bgp *"}
	r.daemons = r.startFRR
	return r, err
}

func newRouter(h *host.Host, example, file string, replace []string) (*Router, error) {
	r := &Router{Host: h, dir: filepath.Dir(file)}
	text, err := os.ReadFile(example)
	if err != nil {
		return r, err
	}
	for i := 0; i < len(replace); i += 2 {
		if !bytes.Contains(text, []byte(replace[i])) {
			return r, fmt.Errorf("%s does not contain %q", example, replace[i])
		}
		text = bytes.ReplaceAll(text, []byte(replace[i]), []byte(replace[i+1]))
	}
	return r, os.WriteFile(file, text, 0o644)
}

// Start starts the router. After Kill, it starts it again.
func (r *Router) Start() error { return r.daemons() }

func (r *Router) start(name string, args ...string) error {
	output, err := os.OpenFile(r.output(), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = output.Close() }()
	cmd := exec.Command(name, args...)
	cmd.Stdout, cmd.Stderr = output, output
	p, err := r.Host.Start(cmd)
	if err == nil {
		r.running = append(r.running, p)
	}
	return err
}

func (r *Router) startFRR() error {
	daemons := []string{"zebra", "bfdd", "bgpd"}
	// FRR starts mgmtd since version 9. Without it, zebra 10 logs 300 errors per second.
	if _, err := os.Stat(frrPrograms + "mgmtd"); err == nil {
		daemons = slices.Insert(daemons, 0, "mgmtd")
	}
	// No option moves the sockets of mgmtd into r.dir. A path space separates them from those of other routers.
	pathSpace := rand.Text()
	if err := os.MkdirAll(filepath.Join("/run/frr", pathSpace), 0o755); err != nil {
		return err
	}
	for _, daemon := range daemons {
		args := []string{
			"-N", pathSpace, "-u", "root", "-g", "frrvty", "-P", "0", "--vty_socket", r.dir,
			"-i", filepath.Join(r.dir, daemon+".pid"), "--log", "file:" + filepath.Join(r.dir, daemon+".log"),
		}
		if help, _ := exec.Command(frrPrograms+daemon, "--help").Output(); strings.Contains(string(help), "--bfdctl") { // FRR 10 has no such socket
			args = append(args, "--bfdctl", filepath.Join(r.dir, "bfdd.sock"))
		}
		terminal := filepath.Join(r.dir, daemon+".vty")
		_ = os.Remove(terminal) // of the run before
		if err := r.start(frrPrograms+daemon, args...); err != nil {
			return err
		}
		if err := awaitFile(terminal); err != nil {
			return err
		}
	}
	_, err := r.Run(context.Background(), "vtysh", "--vty_socket", r.dir, "--config_dir", r.dir, "-b")
	return err
}

func awaitFile(name string) error {
	return testkit.Poll{For: startWithin}.Until(func() error {
		_, err := os.Stat(name)
		return err
	})
}

// Kill ends all daemons by SIGKILL. The routes stay in the kernel.
func (r *Router) Kill() error {
	var errs []error
	for _, p := range r.running {
		errs = append(errs, p.Kill())
	}
	r.running = nil
	return errors.Join(errs...)
}

// Reset ends all sessions with a NOTIFICATION.
func (r *Router) Reset() error {
	_, err := r.Run(context.Background(), r.resetAll[0], r.resetAll[1:]...)
	return err
}

// Show returns the output of the router's command "show SUBJECT".
func (r *Router) Show(subject string) (string, error) {
	terminal := r.resetAll[:len(r.resetAll)-1]
	return r.Run(context.Background(), terminal[0], append(slices.Clone(terminal[1:]), "show "+subject)...)
}

// Output returns the text that the daemons wrote to standard output and standard error.
func (r *Router) Output() string {
	text, _ := os.ReadFile(r.output())
	return string(text)
}

func (r *Router) output() string { return filepath.Join(r.dir, "output") }

// NextHops returns the next hops of an address in the kernel's routing table, sorted.
func (r *Router) NextHops(address string) ([]string, error) {
	family := "-4"
	if strings.Contains(address, ":") {
		family = "-6"
	}
	out, err := r.Run(context.Background(), "ip", family, "-json", "route", "show", address)
	if err != nil {
		return nil, err
	}
	var routes []struct {
		Gateway  string
		Nexthops []struct{ Gateway string }
	}
	if err := json.Unmarshal([]byte(out), &routes); err != nil {
		return nil, fmt.Errorf("%s: ip route: %w: %s", r.Name(), err, out)
	}
	var hops []string
	for _, route := range routes {
		if route.Gateway != "" {
			hops = append(hops, route.Gateway)
		}
		for _, hop := range route.Nexthops {
			hops = append(hops, hop.Gateway)
		}
	}
	slices.Sort(hops)
	return hops, nil
}

// Table returns the routes that the router received over BGP, as the kernel has them.
func (r *Router) Table() (string, error) {
	var all strings.Builder
	for _, family := range []string{"-4", "-6"} {
		out, err := r.Run(context.Background(), "ip", family, "route", "show", "proto", r.Protocol)
		if err != nil {
			return "", err
		}
		all.WriteString(out)
	}
	return all.String(), nil
}
