package fencer

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/scloudstack/pharos/safeguard/bounded"
)

const maxJournal = 1 << 16 // bytes

// journal is the stored history of a machine on this hypervisor, since the last run that has restored it anywhere.
type journal struct {
	Home string `json:"home,omitempty"` // that run
	// Vacant reports that the hypervisor had no such machine at some time. A later one is not the replaced machine.
	Vacant   bool      `json:"vacant,omitempty"`
	Intruded time.Time `json:"intruded,omitzero"` // see Status
	Fence    fence     `json:"fence,omitzero"`
}

// fence has the changes that a rollback must undo. A run that replaces another run inherits them.
type fence struct {
	Autostart bool `json:"autostart,omitempty"` // it was on
	// Running is the instance of the machine that ran before the fence, and Paused the last one that this node has
	// paused. They are 0 if there is none.
	Running int32     `json:"running,omitempty"`
	Paused  int32     `json:"paused,omitempty"`
	Asked   time.Time `json:"asked,omitzero"` // the last request to shut down
	Off     bool      `json:"off,omitempty"`  // the machine was shut off during the fence
}

// load reads the journal.
func (g *guest) load() {
	text, err := bounded.ReadFile(g.file, maxJournal)
	if err == nil {
		err = json.Unmarshal(text, &g.journal)
	}
	g.saved = g.journal
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		g.log.Error("the journal of fences can't be read, so a rollback may not start the machine", "error", err)
	}
}

// save stores the journal if it has changed. A full disk must not stop a fence, so errors are only logged.
func (g *guest) save() {
	if g.journal == g.saved {
		return
	}
	g.saved = g.journal
	text, _ := json.Marshal(g.journal) // its times are from this host's clock
	if err := errors.Join(os.MkdirAll(filepath.Dir(g.file), 0o700), g.write(g.file, text)); err != nil {
		g.log.Error("the journal of fences can't be written, so a rollback may not start the machine", "error", err)
	}
}
