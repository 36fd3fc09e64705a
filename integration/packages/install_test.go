package packages

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

func TestInstallPageContainer(t *testing.T) {
	tier.Packages(t)
	r := newMachine(t)
	r.follow(installSteps(t, "Container"))
	r.expect(`awk '/^(Uid|CapEff)/ {print $2}' /proc/$(</run/pharos.pid)/status`, "65532\n0000000000000400")
	r.expect(`cd /var/lib/docker/root; stat -c '%a %u' tmp var/lib/pharos`, "1777 0\n750 65532")
	r.run(`test $(grep -c 'BEGIN CERTIFICATE' /var/lib/docker/root/etc/ssl/certs/ca-certificates.crt) -gt 80`)
	r.run(`CAPABILITIES= /usr/local/bin/docker exec pharos pharos version`) // as with --cap-drop ALL
}

func TestInstallPagePlainProgram(t *testing.T) {
	tier.Packages(t)
	r := newMachine(t)
	shell(t, r.dir, `cp -r "$1" dist; mkdir dist/bin; dpkg-deb --fsys-tarfile dist/*_$2.deb | tar -xO ./usr/bin/pharos >dist/bin/pharos`,
		testkit.Path(t, "deploy"), runtime.GOARCH)
	r.follow(installSteps(t, "Plain program"))
}

// The first node has already run alone, as it has after the first section of the page.
func TestInstallPagePackageAndCluster(t *testing.T) {
	tier.Packages(t)
	steps := installSteps(t, "Package")
	nodes := []*root{newMachine(t), newMachine(t), newMachine(t)}
	connect(t, nodes)
	nodes[0].follow(steps)
	nodes[1].follow(steps[:1])
	nodes[2].follow(steps[:1])
	nodes[0].follow(installSteps(t, "A cluster of three nodes"))
	for _, r := range nodes {
		r.follow([]step{{"sudo pharos alarm list", []string{"No alarms"}}})
	}
}

// step is a command of docs/install.md, with texts that its output must contain.
type step struct {
	command string
	output  []string
}

// installSteps returns the commands of a section, with the version and the architecture of this build.
func installSteps(t *testing.T, title string) (steps []step) {
	t.Helper()
	page := shell(t, testkit.Path(t, "docs"), "cat install.md")
	section := testkit.Section(page, title)
	if lines := strings.Count(strings.TrimSpace(section), "\n") + 1; lines > 15 && !strings.Contains(title, "cluster") {
		t.Errorf("%s has %d lines, expected at most 15", title, lines)
	}
	version := shell(t, testkit.Path(t, "dist"), `dpkg-deb --field ./*_amd64.deb Version`)
	section = strings.NewReplacer(
		"_0.2.0_amd64", "_"+version+"_"+runtime.GOARCH, ":0.2.0", ":"+strings.NewReplacer("~", "-", "+", "-").Replace(version),
	).Replace(section)
	for _, block := range regexp.MustCompile("(?s)```console\n(.*?)\n```").FindAllStringSubmatch(section, -1) {
		for line := range strings.SplitSeq(block[1], "\n") {
			if command, ok := strings.CutPrefix(line, "$ "); ok {
				steps = append(steps, step{command: command})
			} else if last := &steps[len(steps)-1]; strings.HasPrefix(line, " ") {
				last.command += "\n" + line
			} else {
				last.output = append(last.output, line)
			}
		}
	}
	if len(steps) == 0 {
		t.Fatalf("docs/install.md has no commands in the section %q", title)
	}
	return steps
}

// follow runs the steps as an ordinary user. Queries are repeated until the node has started; all
// other commands must succeed at once.
func (r *root) follow(steps []step) {
	r.t.Helper()
	for _, s := range steps {
		query := regexp.MustCompile(`^dig | status$| list$`).MatchString(s.command)
		testkit.WriteFiles(r.t, r.dir, map[string]string{"step": s.command})
		testkit.Within(r.t, time.Minute, func() error {
			out, err := r.try(`cd /dist; runuser -u reader -- env PATH=/usr/local/bin:/usr/bin bash -euo pipefail -c "$(</step)"`)
			for _, text := range s.output {
				if err == nil && !strings.Contains(out, text) {
					err = fmt.Errorf("found\n%s\nexpected %q", out, text)
				}
			}
			switch {
			case err == nil:
				return nil
			case query:
				return fmt.Errorf("%s: %w", s.command, err)
			default:
				return testkit.Final(fmt.Errorf("%s: %w", s.command, err))
			}
		})
	}
}

// newMachine returns a root with the stand-ins of testdata. Its account "reader" may use sudo.
func newMachine(t *testing.T) *root {
	t.Helper()
	r := newRoot(t)
	shell(t, "testdata", `install systemctl docker "$1/usr/local/bin"`, r.dir)
	r.run(`useradd reader; echo 'reader ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/reader; echo "127.0.0.1 localhost $HOSTNAME" >/etc/hosts`)
	t.Cleanup(func() {
		if t.Failed() {
			testkit.Log(filepath.Join(r.dir, "var/log/pharos.log")).Print(t, "the node")
		}
		var pid int
		text, _ := os.ReadFile(filepath.Join(r.dir, "run/pharos.pid"))
		if _, err := fmt.Sscan(string(text), &pid); err == nil {
			node, _ := os.FindProcess(pid) // it never fails on Linux
			_ = node.Kill()
			testkit.Eventually(t, testkit.Gone(pid))
		}
	})
	return r
}

// connect gives the nodes the addresses of the page, and the first node an ssh that enters the others.
func connect(t *testing.T, nodes []*root) {
	t.Helper()
	address := func(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, byte(i + 1), 0, 5}) }
	end := func(from, to int) host.End { return host.End{Host: nodes[from].net, Device: fmt.Sprint("to", to)} }
	var errs []error
	ssh := "#!/bin/bash\ncase $1 in\n"
	for i, r := range nodes {
		ssh += fmt.Sprintf("%s) net=%s dir=%s ;;\n", address(i), r.net.Path(), r.dir)
		errs = append(errs, r.net.AddAddress("lo", address(i)))
		for j := range i {
			errs = append(errs, host.Cable(i*len(nodes)+j, end(i, j), end(j, i)),
				r.net.Route(netip.PrefixFrom(address(j), 32), end(i, j).Device, netip.Addr{}, address(i)),
				nodes[j].net.Route(netip.PrefixFrom(address(i), 32), end(j, i).Device, netip.Addr{}, address(j)))
		}
	}
	ssh += fmt.Sprintf(`*) exit 255 ;;
esac
exec sudo nsenter --mount=/proc/%d/ns/mnt --net=$net unshare --mount \
  sh -c 'mount -t proc proc "$0/proc" && exec chroot "$0" runuser -u reader -- bash -c "$1"' $dir "${*:2}"
`, os.Getpid())
	errs = append(errs, os.WriteFile(filepath.Join(nodes[0].dir, "usr/local/bin/ssh"), []byte(ssh), 0o755))
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
