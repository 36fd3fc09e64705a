package replication

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store/storetest"
)

// servedConfig has the layout of the tutorial: the uploads follow their service, and remote backs up its copy.
const servedConfig = `cluster: {keys_file: gossip.keys}
sites: {city-a: {metro: city}, city-b: {metro: city}, remote: {metro: far, role: standby}}
dns: {listen: ["{address}:PORT"], zones: [{name: wiki.example, file: wiki.zone}]}
services:
  wiki:
    names: [www.wiki.example]
    ttl: 2s
    endpoints: [{site: city-a, address: 127.0.84.1}, {site: city-b, address: 127.0.84.2}]
    needs: {datasets: [uploads]}
encryption: {key_file: recovery.key}
stores:
  files-a: {node: city-a, dir: SRV/images}
  files-b: {node: city-b, dir: SRV/images}
  files-r: {node: remote, dir: SRV/images}
  vault: {node: remote, dir: SRV/vault}
datasets:
  uploads: {from: files-a, to: [files-b, files-r], incremental: INTERVAL}
  uploads-backup:
    from: {node: remote, path: SRV/images}
    to: vault
    restore: [{node: city-a, path: SRV/images}, {node: city-b, path: SRV/images}]
plans:
  repair: {from: [city-a, city-b], to: city-a, services: [wiki], datasets: [uploads-backup]}
nodes:
`

// wikiHost is a node that sees only its own SRV. So do its commands.
type wikiHost struct {
	shopSite
	srv string
}

func newWiki(t *testing.T, interval string) (a, b, remote wikiHost) {
	dir, srv := testkit.ShortDir(t), t.TempDir()
	config := strings.NewReplacer("PORT", fmt.Sprint(testkit.FreePort(t)), "SRV", srv, "INTERVAL", interval).Replace(servedConfig)
	host := func(name, address string) wikiHost {
		own := t.TempDir()
		h := wikiHost{shopSite{folderNode{node: &node{testkit.NewNode(t, nil, dir, name), t}, files: own + "/images"}, dir}, own}
		h.Wrapper = []string{"unshare", "--mount", "sh", "-c", fmt.Sprintf(`mount --bind %s %s && exec "$@"`, own, srv), "sh"}
		config += fmt.Sprintf("  %s: {site: %[1]s, address: %s, port: %d, store_port: %d, public_key: %q, roles: [dns, probe, replicate, plan]}\n",
			name, address, testkit.FreePort(t), testkit.FreePort(t), h.NewKey())
		h.check(os.Mkdir(h.files, 0o755))
		return h
	}
	a, b, remote = host("city-a", "127.0.84.1"), host("city-b", "127.0.84.2"), host("remote", "127.0.84.3")
	a.check(os.Mkdir(remote.srv+"/vault", 0o700))
	testkit.WriteFiles(t, dir, map[string]string{
		"pharos.yaml": config, "gossip.keys": testkit.NewGossipKey(), "recovery.key": testkit.NewRecoveryKey() + "\n",
		"wiki.zone": "@ 300 IN SOA ns1 hostmaster 1 3600 600 604800 300\n@ 300 IN NS ns1\nns1 300 IN A 127.0.84.1\n",
	})
	a.upload("first", 30)
	a.Launch()
	b.Launch()
	remote.Start()
	return a, b, remote
}

// pharos runs a command on the host, and answers yes.
func (h wikiHost) pharos(args ...string) string {
	h.t.Helper()
	outside := h.Command(args...)
	cmd := exec.Command(h.Wrapper[0], append(h.Wrapper[1:len(h.Wrapper):len(h.Wrapper)], outside.Args...)...)
	cmd.Dir, cmd.Env, cmd.Stdin = outside.Dir, outside.Env, strings.NewReader("yes\n")
	out, err := cmd.CombinedOutput()
	if err != nil {
		h.t.Fatalf("%s: pharos %s: %v\n%s", h.Name, strings.Join(args, " "), err, out)
	}
	return string(out)
}

// upload writes the same text to a number of files.
func (h wikiHost) upload(text string, files int) {
	for i := range files {
		testkit.WriteFiles(h.t, h.files, map[string]string{fmt.Sprint("file-", i): text})
	}
}

// hasUploads returns an error unless a folder has the result of upload.
func hasUploads(folder, text string, files int) error {
	paths, err := filepath.Glob(folder + "/file-*")
	for _, path := range paths {
		if found, _ := os.ReadFile(path); string(found) != text {
			return fmt.Errorf("%s has %q, expected %q", path, found, text)
		}
	}
	if len(paths) != files {
		return fmt.Errorf("%s has %d files, expected %d", folder, len(paths), files)
	}
	return err
}

// TestDrainCollectsTheLastFiles writes at the drained site, as a client with the former answer does.
// The site can be stopped when the command has returned.
func TestDrainCollectsTheLastFiles(t *testing.T) {
	tier.System(t)
	t.Parallel()
	t.Run("at-once", func(t *testing.T) { drainWhileWriting(t, false) })
	t.Run("after-its-endpoint", func(t *testing.T) { drainWhileWriting(t, true) })
}

func drainWhileWriting(t *testing.T, endpointFirst bool) {
	t.Parallel()
	a, b, remote := newWiki(t, "1h")
	testkit.Eventually(t, func() error { return hasUploads(b.files, "first", 30) })
	remote.awaitDryRun([]string{"drain", "site/city-a"})
	if endpointFirst {
		remote.pharos("drain", "endpoint/wiki/city-a", "--reason", "test")
	}
	drain := remote.Command("drain", "site/city-a", "--reason", "test")
	progress, err := drain.StderrPipe()
	a.check(err)
	a.check(drain.Start())
	lines := bufio.NewScanner(progress)
	for lines.Scan() && !strings.Contains(lines.Text(), "Waiting for the TTL") {
		t.Log(lines.Text())
	}
	a.check(os.WriteFile(a.files+"/file-late", []byte("first"), 0o644))
	for lines.Scan() {
		t.Log(lines.Text())
	}
	a.check(drain.Wait())
	a.Kill()
	a.check(hasUploads(b.files, "first", 31))
}

// TestDrainNamesLostChanges changes files at the drained site that can't replace those of the site that serves.
func TestDrainNamesLostChanges(t *testing.T) {
	tier.System(t)
	t.Parallel()
	t.Run("log-at-both-sites", func(t *testing.T) { drainWithConflict(t, 1, 1) })
	t.Run("above-max-change", func(t *testing.T) { drainWithConflict(t, 60, 0) })
}

func drainWithConflict(t *testing.T, changedAtA, changedAtB int) {
	t.Parallel()
	a, b, remote := newWiki(t, "1h")
	testkit.Eventually(t, func() error { return hasUploads(b.files, "first", 30) })
	a.upload("first", 60) // max_change does not apply to fewer than 50 files
	remote.awaitDryRun([]string{"drain", "site/city-a"})
	drain := remote.Command("drain", "site/city-a", "--reason", "test")
	progress, err := drain.StderrPipe()
	a.check(err)
	a.check(drain.Start())
	lines := bufio.NewScanner(progress)
	for lines.Scan() && !strings.Contains(lines.Text(), "Waiting for the TTL") {
		t.Log(lines.Text())
	}
	b.upload("first, and a line of city-b", changedAtB)
	a.upload("first, and a line of city-a", changedAtA)
	var printed []string
	for lines.Scan() {
		printed = append(printed, strings.Fields(lines.Text())...)
	}
	_ = drain.Wait() // its exit code is compared
	out, code := strings.Join(printed, " "), drain.ProcessState.ExitCode()
	if code != 3 || strings.Contains(out, "All files") || !strings.Contains(out, "changes of uploads in files-a lost a conflict") {
		t.Fatalf("found the exit code %d, expected 3 and the conflict: %s", code, out)
	}

	// The copies move to the site of their new source, and an order to discard does not survive that.
	remote.shows("city-b owns the copies", func(all []status) bool {
		elsewhere := func(s status) bool { return s.Dataset == "uploads" && s.Owner != "city-b" }
		return len(all) > 0 && !slices.ContainsFunc(all, elsewhere)
	})
	remote.pharos("replication", "run", "uploads", "--to", "files-a", "--discard")
	if out := remote.pharos("drain", "site/city-a", "--reason", "test"); !strings.Contains(out, "All files") {
		t.Errorf("expected a complete drain after the discard: %s", out)
	}
}

// TestDrainNamesADamagedSource damages a file of a former copy, which only a full run notices.
func TestDrainNamesADamagedSource(t *testing.T) {
	tier.System(t)
	t.Parallel()
	_, b, remote := newWiki(t, "1h")
	testkit.Eventually(t, func() error { return hasUploads(b.files, "first", 30) })
	remote.awaitDryRun([]string{"drain", "site/city-a"})
	remote.pharos("drain", "site/city-a", "--reason", "test")
	remote.pharos("undrain", "site/city-a")
	storetest.Damage(t, filepath.Join(b.files, "file-1"))
	_ = b.Command("replication", "run", "uploads", "--full").Run() // it fails for that file

	var out string // of the last drain
	drain := func(args ...string) (code int, _ error) {
		command := remote.Command(append([]string{"drain", "site/city-b"}, args...)...)
		printed, _ := command.CombinedOutput()
		out = strings.Join(strings.Fields(string(printed)), " ")
		if !strings.Contains(out, "the copy of uploads in files-a may differ from files-b") {
			return 0, fmt.Errorf("found no warning: %s", out)
		}
		return command.ProcessState.ExitCode(), nil
	}
	testkit.Eventually(t, func() error {
		_, err := drain("--dry-run")
		return err
	})
	if code, err := drain("--reason", "test"); code != 3 {
		t.Errorf("found the exit code %d, expected 3: %v", code, err)
	}
	if !strings.Contains(out, "Waiting for the TTL") || strings.Contains(out, "All files") {
		t.Errorf("expected a wait for the last files, and no word that all have arrived: %s", out)
	}
}

func TestFilesThatFollowAServiceAreRestored(t *testing.T) {
	tier.Soak(t, 2*time.Minute, tier.AlsoSystem)
	t.Parallel()
	a, b, remote := newWiki(t, "1s")
	all := []wikiHost{a, b, remote}
	everywhere := func(text string, files int) {
		t.Helper()
		for _, h := range all {
			testkit.Eventually(t, func() error { return hasUploads(h.files, text, files) })
		}
	}
	everywhere("first", 30)
	testkit.Eventually(t, func() error { _, err := remote.Run("backup", "run", "uploads-backup"); return err })
	at := nextSecond()
	for _, h := range all {
		to := t.TempDir()
		h.pharos("backup", "list", "uploads-backup")
		h.pharos("restore", "uploads-backup", "--to", to)
		h.check(hasUploads(to, "first", 30))
	}

	restore := func(from, serving wikiHost, args ...string) {
		t.Helper()
		serving.upload("damaged", 41)
		serving.check(os.Remove(serving.files + "/file-7")) // the restore must bring it back for good
		testkit.Eventually(t, func() error { _, err := serving.Run("replication", "run", "uploads", "--accept"); return err })
		everywhere("damaged", 40)
		args = append([]string{"restore", "--at", at}, args...)
		from.awaitDryRun(args)
		t.Log(from.pharos(append(args, "--reason", "test")...))
		from.awaitEnd()
		everywhere("first", 30)
		if former, _ := filepath.Glob(serving.files + ".before-*"); len(former) != 1 {
			t.Errorf("%s has the former data %q, expected one folder", serving.Name, former)
		}
		if trash, err := exec.Command("grep", "-rlx", "damaged", remote.files+"/.pharos").Output(); strings.Count(string(trash), "\n") < 40 {
			t.Errorf("the trash of the copy has %s (%v), expected the former files", trash, err)
		}
		latest := t.TempDir()
		from.pharos("restore", "uploads-backup", "--to", latest)
		from.check(hasUploads(latest, "first", 30))
	}
	restore(remote, a, "uploads-backup")
	if !tier.Long() {
		return
	}
	a.pharos("drain", "site/city-a", "--reason", "test")
	a.shows("the copy from city-b", func(all []status) bool { return all[0].Source == "files-b" && all[0].State == "in sync" })
	restore(a, b, "--plan", "repair")
}
