package backup

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const secretOfRoot = "only root may read this"

// newSecretOfRoot returns a file in a folder of its own that the user of a server can't read.
func newSecretOfRoot(t *testing.T) (folder, file string) {
	folder = t.TempDir()
	if err := errors.Join(os.Chmod(folder, 0o700), os.WriteFile(folder+"/secret", []byte(secretOfRoot), 0o600)); err != nil {
		t.Fatal(err)
	}
	return folder, folder + "/secret"
}

// The folder above the data directory belongs to mysql, as a place for restores needs.
func TestRebuildOfMariaDBFollowsNoLinksAsRoot(t *testing.T) {
	tier.Soak(t, 20*time.Second)
	m, own := createMariaDB(t), t.TempDir()
	folder, secret := newSecretOfRoot(t)
	rebuild := func(datadir string, args ...string) (string, error) {
		settings := "datadir=" + datadir + "; options=" + own + "/rebuild.cnf; login=(--user=root --socket=" + m.dir + "/sock)\n" +
			"stop() { :; }; start() { :; }; client() { grep -q @@innodb_ || echo 1; }; backup() { \"$0\" --stream; }\n"
		testkit.WriteFiles(t, own, map[string]string{"settings": settings})
		cmd := exec.Command("../../deploy/databases/rebuild-mariadb", args...)
		cmd.Env = append(os.Environ(), "REBUILD_SETTINGS="+own+"/settings")
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	m.run("sh", "-ec", "ln -s $0 redirected; mkdir copy; ln -s $0/lock copy.lock; ln -s $0 copy.lost-0; ln -s $0 copy.new", folder)
	if out, err := rebuild(m.dir+"/redirected", "source:3306"); err == nil || !strings.Contains(out, "can redirect") {
		t.Errorf("found %v, expected that the link is refused: %.300q", err, out)
	}
	for _, args := range []string{"--check-stream", "source:3306"} {
		if out, err := rebuild(m.dir+"/copy", args); err != nil {
			t.Errorf("%s: %v: %.2000q", args, err, out)
		}
	}
	if left, _ := os.ReadDir(folder); len(left) != 1 {
		t.Errorf("found %v in the folder of root, expected only its secret", left)
	}
	// Like /var/lib/mysql, this data directory is in a folder of root.
	system, err := os.MkdirTemp("/var/lib", "pharos-")
	if err := errors.Join(err, os.Chmod(system, 0o755)); err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(system)
	if out, err := rebuild(system+"/mysql", "source:3306"); err != nil {
		t.Errorf("%v: %.2000q", err, out)
	}
	m.run("ln", "-s", secret, "data/stock/stolen.frm")
	if out, _ := rebuild(m.dir+"/data", "--stream"); strings.Contains(out, secretOfRoot) {
		t.Error("the copy has the secret of root")
	}
}

// The link appears after the node has checked the data directory. Links to the server's own files must still work.
func TestMariaDBBackupFollowsNoLinkToOtherFiles(t *testing.T) {
	tier.Soak(t, 20*time.Second)
	m, programs := createMariaDB(t), t.TempDir()
	_, secret := newSecretOfRoot(t)
	m.run("mkdir", "near", "far")
	m.sql(documented(t, "recovery.md", "grant of mariadb-backup") +
		"CREATE TABLE stock.linked ENGINE MyISAM DATA DIRECTORY '" + m.dir + "/near' AS SELECT 'my own row' AS v;" +
		"CREATE TABLE stock.distant DATA DIRECTORY '" + m.dir + "/far' AS SELECT 1")
	b := newBackup(t)
	b.stream(m, true)
	read := func() (method, content string) {
		base, err := b.server.StartBaseBackup(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer base.Close()
		all, _ := io.ReadAll(base) // it may fail because of the link
		return base.Method, string(all)
	}
	if method, content := read(); method != "mariadb-backup" || !strings.Contains(content, "my own row") || !strings.Contains(content, "distant.ibd") {
		t.Errorf("found %s, expected a copy of files with all tables", method)
	}
	script := "#!/bin/sh\nln -s " + secret + " " + m.dir + "/data/stock/stolen.frm\nexec /usr/bin/mariadb-backup \"$@\"\n"
	if err := os.WriteFile(programs+"/mariadb-backup", []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", programs+":"+os.Getenv("PATH"))
	_, content := read()
	if _, err := os.Lstat(m.dir + "/data/stock/stolen.frm"); err != nil || strings.Contains(content, secretOfRoot) {
		t.Errorf("found %v, expected the link, and a base backup without the secret of root", err)
	}
}
