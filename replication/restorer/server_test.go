package restorer

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication"
)

// TestStopThatStopsNothing renames a data directory only after its server has ended. A crash leaves the files of the server.
func TestStopThatStopsNothing(t *testing.T) {
	tier.System(t)
	for _, server := range []struct{ script, ready string }{
		{`chown postgres . data; PATH=$(echo /usr/lib/postgresql/*/bin):$PATH as="setpriv --reuid postgres"
			$as initdb -N data >/dev/null && exec $as postgres --single -D data`, "stand-alone backend"},
		{`exec mariadbd --no-defaults --user=root --datadir=$PWD/data --tmpdir=$PWD --socket=$PWD/socket --skip-networking --skip-grant-tables 2>&1`, "ready for connections"},
	} {
		dir := t.TempDir()
		p := &place{r: New(replication.Config{Folder: t.TempDir()}, func() {}, slog.New(slog.DiscardHandler))}
		p.journal = journal{Run: "a", Path: filepath.Join(dir, "data")}
		process := startServer(t, dir, "chmod 755 ..; mkdir data data.restore-a; "+server.script, server.ready)

		err := p.swap()
		want := fmt.Sprintf("a server still runs in %s (process %d)", p.journal.Path, process.Process.Pid)
		if err == nil || !strings.Contains(err.Error(), want) || formerPaths(p.journal.Path) != nil {
			t.Errorf("found %v and the former data %q, expected that %s", err, formerPaths(p.journal.Path), want)
		}
		expectInactiveUnit(t, p, "db")
		_ = process.Process.Kill()
		_ = process.Wait()
		expectInactiveUnit(t, p, "")
		if err := p.swap(); err != nil {
			t.Errorf("after a crash: %v", err)
		}
	}
}

// expectInactiveUnit checks the unit that a trial names if systemd reports it as inactive. It never names an active one.
func expectInactiveUnit(t *testing.T, p *place, unit string) {
	t.Helper()
	at := replication.RestorePlace{Path: p.journal.Path, Stop: []string{"/usr/bin/systemctl", "stop", "db"}}
	for state, want := range map[string]string{"inactive": unit, "failed": unit, "active": "", "activating": ""} {
		r := &Restorer{run: func(context.Context, []string) (string, error) { return state, nil }}
		if found := r.inactiveUnit(t.Context(), at); found != want {
			t.Errorf("found %q for a unit that is %s, expected %q", found, state, want)
		}
	}
}

// startServer runs a script in a folder, and returns when that has printed a text.
func startServer(t *testing.T, dir, script, ready string) *exec.Cmd {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-c", script)
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	_, _ = cmd.StdinPipe() // PostgreSQL ends with its input
	output, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if strings.Contains(lines.Text(), ready) {
			return cmd
		}
	}
	t.Fatalf("%s has ended without %q", script, ready)
	return nil
}
