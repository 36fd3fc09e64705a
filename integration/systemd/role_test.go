package systemd

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// workstation has a copy of the role, of examples/wiki and of the package, and three hosts.
type workstation struct {
	t   *testing.T
	dir string
	*Network
}

// newWorkstation returns a workstation without files, whose hosts are off.
func newWorkstation(t *testing.T) *workstation {
	network := NewNetwork(t, map[string]string{"city-a": "10.1.0.5", "city-b": "10.2.0.5", "remote": "10.9.0.5"})
	return &workstation{t, network.Dir, network}
}

// startEmptyHosts copies the files to the workstation, and starts its hosts.
func (w *workstation) startEmptyHosts() {
	w.run(`(cd ` + testkit.Path(w.t, ".") + `; tar -c --exclude secrets deploy/ansible examples/wiki dist/pharos_*_amd64.deb) | tar -x
		echo 'packages: # the runner has built them' >Makefile`)
	PowerOn(slices.Collect(maps.Values(w.Hosts))...)
}

// play plays a stage on hosts that run, and prints their state after a failure.
func (w *workstation) play(s stage) {
	defer func() {
		for name, h := range w.Hosts {
			if w.t.Failed() {
				state, _ := h.Try("journalctl -n 60 -o cat -u 'pharos*'; pharos status")
				w.t.Logf("%s:\n%s", name, state)
			}
		}
	}()
	s.play(w)
}

// stage is a scenario on the three hosts. All stages of the tutorial would take up to two hours in one piece.
type stage struct {
	name  string        // of its test
	after string        // the stage whose saved hosts it continues with; "" for empty hosts
	usual time.Duration // without the stages before it
	play  func(*workstation)
}

var stages = []stage{
	{"TestTutorial/set-up", "", 25 * time.Minute, section("1. Set it up")},
	{"TestTutorial/drill", "TestTutorial/set-up", 5 * time.Minute, section("2. Edit a page, and prove the backups")},
	{"TestTutorial/lose-city-a", "TestTutorial/drill", 15 * time.Minute, section("3. Lose city-a")},
	{"TestTutorial/move", "TestTutorial/lose-city-a", 10 * time.Minute, section("4. Rehearse the move to remote")},
	{"TestTutorial/undo", "TestTutorial/move", 10 * time.Minute, section("5. Undo a mistake")},
	{"TestRestoresOnHosts/city-a", "TestTutorial/undo", 15 * time.Minute, restoreFrom("city-a")},
	{"TestRestoresOnHosts/city-b", "TestTutorial/undo", 15 * time.Minute, restoreFrom("city-b")},
	{"TestRestoresOnHosts/remote", "TestTutorial/undo", 15 * time.Minute, restoreFrom("remote")},

	{"TestRoleWithMariaDB/second-run", "TestTutorial/set-up", 10 * time.Minute, (*workstation).repeat},
	{"TestRoleWithMariaDB/upgrade", "TestTutorial/set-up", 20 * time.Minute, (*workstation).upgrade},
	{"TestRoleWithMariaDB/replace-primary", "TestTutorial/set-up", 25 * time.Minute, replacePrimary("mariadb -N wiki -e")},

	{"TestRoleWithPostgreSQL/set-up", "", 20 * time.Minute, (*workstation).setUpPostgreSQL},
	{"TestRoleWithPostgreSQL/second-run", "TestRoleWithPostgreSQL/set-up", 10 * time.Minute, (*workstation).repeat},
	{"TestRoleWithPostgreSQL/replace-primary", "TestRoleWithPostgreSQL/set-up", 20 * time.Minute, replacePrimary(psql + "wiki -c")},
}

// TestTutorial runs the commands of docs/tutorial.md, and expects the output that the page shows.
func TestTutorial(t *testing.T) { playStages(t) }

// TestRestoresOnHosts lists and restores each dataset of the tutorial from each host: to a folder, and in place.
func TestRestoresOnHosts(t *testing.T) { playStages(t) }

// TestRoleWithMariaDB gives the hosts of the tutorial the later runs of the role.
func TestRoleWithMariaDB(t *testing.T) { playStages(t) }

func TestRoleWithPostgreSQL(t *testing.T) { playStages(t) }

// playStages plays each stage of a test as a subtest.
func playStages(t *testing.T) {
	for _, s := range stages {
		if subtest, found := strings.CutPrefix(s.name, t.Name()+"/"); found {
			t.Run(subtest, func(t *testing.T) {
				tier.Soak(t, s.fromEmptyHosts(), tier.Needs(HostsPeer), tier.Alone)
				s.run(t)
			})
		}
	}
}

// previous returns the stage that s continues, or false if it starts with empty hosts.
func (s stage) previous() (stage, bool) {
	i := slices.IndexFunc(stages, func(other stage) bool { return other.name == s.after })
	if i < 0 {
		return stage{}, false
	}
	return stages[i], true
}

// fromEmptyHosts returns the duration of a stage with those before it. Its time limit must allow for them.
func (s stage) fromEmptyHosts() time.Duration {
	if previous, found := s.previous(); found {
		return previous.fromEmptyHosts() + s.usual
	}
	return s.usual
}

// run plays a stage. It first plays the previous stage, unless that has saved its hosts with the same sources.
func (s stage) run(t *testing.T) {
	w := newWorkstation(t)
	if previous, found := s.previous(); found {
		if !w.IsSaved(previous.folder()) && !t.Run("previous", previous.run) {
			t.FailNow()
		}
		w.Resume(previous.folder())
	} else {
		w.startEmptyHosts()
	}
	w.play(s)
	isContinued := slices.ContainsFunc(stages, func(other stage) bool { return other.after == s.name })
	if isContinued && !t.Failed() {
		w.Save(s.folder())
	}
}

func (s stage) folder() string { return strings.ReplaceAll(s.name, "/", "-") }

// try runs a script on the workstation.
func (w *workstation) try(script string) (string, error) {
	cmd := exec.Command("bash", "-o", "pipefail", "-ec", script)
	cmd.Dir, cmd.Env = w.dir, append(os.Environ(), "ANSIBLE_SSH_COMMON_ARGS=-F "+w.dir+"/ssh_config", "ANSIBLE_TIMEOUT=600", "ANSIBLE_LOG_PATH="+w.t.ArtifactDir()+"/ansible.log")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (w *workstation) run(script string) string {
	w.t.Helper()
	out, err := w.try(script)
	if err != nil {
		w.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

const playbook = "cd examples/wiki; ansible-playbook site.yml"

// on runs a script on a host.
func (w *workstation) on(host, script string) string {
	w.t.Helper()
	out, err := w.Hosts[host].Try(script)
	if err != nil {
		w.t.Fatal(err)
	}
	return out
}

// paste runs the commands of a console block, and compares their outputs.
func (w *workstation) paste(host, block string) error {
	for _, part := range strings.Split("\n"+block, "\n$ ")[1:] {
		command, expected, _ := strings.Cut(part, "\n")
		out, err := w.Hosts[host].Try(command)
		if err == nil {
			err = testkit.Shows(out, expected)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", command, err)
		}
	}
	return nil
}

func (w *workstation) await(host, block string) {
	w.t.Helper()
	// Each login costs an emulated host some seconds, which the awaited work then lacks.
	if err := (testkit.Poll{For: Patience / 2, Every: 20 * time.Second}).Until(func() error { return w.paste(host, block) }); err != nil {
		w.t.Fatal(err)
	}
}

// tutorial returns the text of docs/tutorial.md.
func tutorial(t *testing.T) string {
	page, err := os.ReadFile(testkit.Path(t, "docs/tutorial.md"))
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

// section returns the stage that follows the instructions in a section of the tutorial.
func section(title string) func(*workstation) {
	return func(w *workstation) {
		w.on("city-a", "aa-enabled; systemctl start polkit")
		instructions := testkit.Instruction.FindAllStringSubmatch(testkit.Section(tutorial(w.t), title), -1)
		if len(instructions) == 0 {
			w.t.Fatalf("docs/tutorial.md has no instructions in the section %q", title)
		}
		for _, m := range instructions {
			began := time.Now()
			w.follow(m[1], m[2], m[4])
			w.t.Logf("%s %s: %s", m[1], m[2], time.Since(began).Round(time.Second))
		}
	}
}

// follow carries out an instruction of the tutorial.
func (w *workstation) follow(action, host, block string) {
	switch {
	case host == "workstation":
		if out := w.run(block); strings.Contains(out, "the test hangs") {
			w.t.Errorf("doctor has found a hang:\n%s", out)
		}
	case action == "on":
		if err := w.paste(host, block); err != nil {
			w.t.Fatal(err)
		}
	case action == "repeat on":
		w.await(host, block)
	case action == "power off":
		w.Hosts[host].PowerOff()
	case action == "power on":
		PowerOn(w.Hosts[host])
	default:
		w.t.Fatalf("found the unknown instruction %q", action)
	}
}

// A new section of the tutorial must not stay without a test.
func TestEachSectionHasAStage(t *testing.T) {
	sections := 0
	for text := range strings.SplitSeq(tutorial(t), "\n## ") {
		if testkit.Instruction.MatchString(text) {
			sections++
		}
	}
	own := slices.DeleteFunc(slices.Clone(stages), func(s stage) bool { return !strings.HasPrefix(s.name, "TestTutorial/") })
	if len(own) != sections {
		t.Errorf("found %d stages of TestTutorial, expected one for each of the %d sections with instructions", len(own), sections)
	}
}

func restoreFrom(host string) func(*workstation) {
	return func(w *workstation) {
		for dataset, file := range map[string]string{"wikidb": "wiki/page.ibd", "uploads-backup": "README"} {
			w.await(host, "$ pharos plan status\ndone\n$ pharos restore "+dataset+" --dry-run\nNo obstacles.")
			w.on(host, fmt.Sprintf("pharos backup list %s; pharos restore %[1]s --to /srv/copy; test -s /srv/copy/%s; rm -r /srv/copy", dataset, file))
			w.on(host, "echo yes | pharos restore "+dataset+" --reason test")
			w.await(host, "$ curl -sS -m 60 'http://www.wiki.example/mediawiki/index.php?title=Lighthouse&action=raw'\nFirst light")
		}
		w.await("remote", "$ pharos plan status\ndone")
	}
}

const psql = "cd /; runuser -u postgres -- psql -At "

// setUpPostgreSQL begins with data on two servers. The role must stop, and keep both.
func (w *workstation) setUpPostgreSQL() {
	w.run(`cd examples/wiki
		echo '[{name: Pharos, hosts: all, roles: [pharos]}]' >site.yml
		sed -i -e 's/mariadb/postgresql/; /port: 7947/d; /^  wiki:/,/needs:/d; /^stores:/,$d' pharos/pharos.yaml`)
	w.on("city-a", "systemctl start postgresql; "+psql+"-c 'CREATE USER wiki' -c 'CREATE DATABASE wiki OWNER wiki'")
	w.on("city-b", "systemctl start postgresql; "+psql+"-c 'CREATE DATABASE other'")
	out, err := w.try(playbook)
	if err == nil || !strings.Contains(out, "expected one primary") {
		w.t.Fatalf("found %v, expected the two primaries in:\n%s", err, out)
	}
	w.on("city-b", psql+"-c 'DROP DATABASE other'") // it fails if the role has replaced the server
	w.run(playbook)
	w.await("remote", "$ pharos databases\nwikidb: primary at city-a\nAutomatic failover to city-b is possible now.")
}

var changedTasks = regexp.MustCompile(`changed=[1-9]`)

func (w *workstation) repeat() {
	if out := w.run(playbook); changedTasks.MatchString(out) {
		w.t.Errorf("the second run has changed something:\n%s", out)
	}
}

func (w *workstation) giveInvalidConfiguration() {
	out, err := w.try("cd examples/wiki; cp -r pharos wrong; echo 'colour: red' >>wrong/pharos.yaml; ansible-playbook site.yml -e pharos_config=$PWD/wrong")
	if err == nil || !strings.Contains(out, "colour") {
		w.t.Errorf("found %v, expected the unknown key in:\n%s", err, out)
	}
	w.on("city-b", "pharos check --node city-b")
}

// upgrade installs a newer package, after a run that the role must reject.
func (w *workstation) upgrade() {
	w.giveInvalidConfiguration()
	w.run(`dpkg-deb -R dist/*.deb next; sed -i '/^Version/s/$/+1/' next/DEBIAN/control; dpkg-deb -Znone -b next dist/*.deb`)
	w.run(playbook)
	for host := range w.Hosts {
		w.on(host, "test /proc/$(systemctl show --value -p MainPID pharos)/exe -ef /usr/bin/pharos; dpkg-query -W pharos | grep +1$")
	}
	w.await("remote", "$ pharos databases\nwikidb: primary at city-a\nAutomatic failover to city-b is possible now.")
}

// replacePrimary returns the stage that gives city-a an empty disk. client is the command that runs a statement on a host.
func replacePrimary(client string) func(*workstation) {
	return func(w *workstation) {
		w.on("city-a", client+" 'CREATE TABLE kept (n INT PRIMARY KEY); INSERT INTO kept VALUES (7)'")
		dead := w.Hosts["city-a"]
		dead.PowerOff()
		w.await("remote", "$ pharos databases\nwikidb: primary at city-b")
		dead.Erase()
		PowerOn(dead)
		w.run(playbook)
		w.await("city-a", "$ pharos databases\nAutomatic failover to city-a is possible now.\n$ "+client+" 'SELECT n FROM kept'\n7")
	}
}

func TestAnsibleLint(t *testing.T) {
	tier.System(t)
	t.Parallel()
	w := &workstation{t: t, dir: t.TempDir()}
	w.run(`(cd ` + testkit.Path(t, ".") + `; tar -c --exclude secrets deploy/ansible examples/wiki) | tar -x
		ANSIBLE_ROLES_PATH=$PWD/deploy/ansible/roles ansible-lint --offline --strict --nocolor examples/wiki/site.yml deploy/ansible/roles/pharos`)
}
