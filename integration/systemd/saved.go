package systemd

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
)

// hashSources prints a hash of the files that saved hosts result from: the program, the role, the examples, the
// tutorial and this package. Tests don't count, so that the fix of a stage does not repeat those before it.
// The hash of the package of Pharos can't serve, because its version names the commit.
const hashSources = `set -eo pipefail; cd "$0"
	files() { git ls-files -z --cached --others --exclude-standard -- "$@" ':!*_test.go' ':!*/testdata/*'; }
	{ files ':!integration' ':!*.md' ':!docs'; files docs/tutorial.md integration/systemd; } | xargs -0 sha256sum | sha256sum | cut -c1-8`

// savedFolder returns the folder for the hosts that were saved under a name, with the same sources.
// It is beside the disk of a new host, because theirs have only the differences.
func (n *Network) savedFolder(name string) string {
	return filepath.Join(n.image, "saved", n.sources, name)
}

// IsSaved reports whether Save was called with a name, and no source has changed since.
func (n *Network) IsSaved(name string) bool {
	_, err := os.Stat(n.savedFolder(name))
	return err == nil
}

// Save ends the hosts, which must be running. It keeps their disks, their memory and the files of the workstation
// for Resume, and deletes the hosts that were saved with other sources.
// With the disks alone, Resume would be a restart of all sites, after which a database may have failed over.
func (n *Network) Save(name string) {
	n.t.Helper()
	for _, h := range n.Hosts {
		n.must(h.execute("stop", nil, nil))
	}
	testkit.WriteFiles(n.t, n.Dir, map[string]string{"clock": n.now().Format(time.RFC3339Nano)})
	for _, h := range n.Hosts {
		n.must(h.execute("migrate-set-parameters", map[string]any{"max-bandwidth": 1 << 40}, nil))
		n.must(h.execute("migrate", map[string]any{"uri": "exec:zstd -q -1 >" + h.memory()}, nil))
	}
	for _, h := range n.Hosts {
		h.awaitStatus("postmigrate")
		// QEMU reports the end before zstd has written the last bytes.
		testkit.Eventually(n.t, func() error { return exec.Command("zstd", "--test", h.memory()).Run() })
		h.PowerOff()
	}
	// An interrupt must not leave a part under the name.
	n.run("bash", "-ec", `sources=$(dirname "$1"); mkdir -p "$sources"
		find "$sources/.." -mindepth 1 -maxdepth 1 ! -samefile "$sources" -exec rm -r {} +
		rm -rf "$1.new"; cp -a "$0" "$1.new"; rm "$1.new/ssh_config"
		rm -rf "$1"; mv "$1.new" "$1"`, n.Dir, n.savedFolder(name))
}

// Resume starts the hosts, which must be off, as they were saved under a name. Their clocks go on from that moment.
func (n *Network) Resume(name string) {
	n.t.Helper()
	n.run("cp", "-a", n.savedFolder(name)+"/.", n.Dir)
	clock, err := os.ReadFile(n.Dir + "/clock")
	n.must(err)
	n.must(n.clock.UnmarshalText(clock))
	n.began = time.Now()
	for _, h := range n.Hosts {
		h.start("-S", "-incoming", "exec:zstd -dc "+h.memory())
	}
	for _, h := range n.Hosts {
		h.awaitStatus("paused")
	}
	// All continue together, so that none misses the others.
	n.began = time.Now()
	for _, h := range n.Hosts {
		n.must(h.execute("cont", nil, nil))
	}
}

func (h *Host) memory() string { return h.network.Dir + "/" + h.Name + ".memory" }

// awaitStatus waits until QEMU reports a RunState.
func (h *Host) awaitStatus(expected string) {
	testkit.Within(h.network.t, 5*time.Minute, testkit.WhileRunning(h.qemu, func() error {
		var state struct{ Status string }
		err := h.execute("query-status", nil, &state)
		if err == nil && state.Status != expected {
			err = fmt.Errorf("%s: found the status %s, expected %s", h.Name, state.Status, expected)
		}
		return err
	}))
}

// execute runs a command of the QEMU Machine Protocol. arguments and result may be nil.
func (h *Host) execute(command string, arguments map[string]any, result any) error {
	conn, err := net.Dial("tcp", h.monitor.String())
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(testkit.Timeout))
	type request struct {
		Execute   string         `json:"execute"`
		Arguments map[string]any `json:"arguments,omitzero"`
		ID        string         `json:"id"`
	}
	requests := json.NewEncoder(conn)
	err = errors.Join(requests.Encode(request{"qmp_capabilities", nil, "greeting"}), requests.Encode(request{command, arguments, "command"}))
	replies := json.NewDecoder(conn)
	for err == nil {
		var reply struct {
			ID     string // "" in the greeting and in events
			Return json.RawMessage
			Error  *struct{ Desc string }
		}
		err = replies.Decode(&reply)
		switch {
		case reply.Error != nil:
			err = errors.New(reply.Error.Desc)
		case reply.ID != "command":
		case result == nil:
			return nil
		default:
			return json.Unmarshal(reply.Return, result)
		}
	}
	return fmt.Errorf("%s on %s: %w", command, h.Name, err)
}
