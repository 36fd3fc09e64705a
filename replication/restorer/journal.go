package restorer

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

const (
	journalSuffix = ".json"
	maxJournal    = 1 << 20 // bytes

	preparedInfix = ".restore-"
	formerInfix   = ".before-"
)

// journal is the stored state of the last task of a place. It is zero if there is none. It stays after the
// installation, so that a run whose new owner repeats a step does not replace the data twice.
type journal struct {
	Run        string               `json:"run"`
	Choice     replication.Choice   `json:"choice"`
	Configured string               `json:"configured"` // see desired.target
	Path       string               `json:"path"`       // the same without symbolic links
	Phase      Phase                `json:"phase"`
	Result     replication.Prepared `json:"result,omitzero"`
	Former     string               `json:"former,omitempty"` // stored before the first rename
	// Vacated is stored between the renames. Without it, missing prepared data was deleted and not installed.
	Vacated bool      `json:"vacated,omitempty"`
	Swapped time.Time `json:"swapped,omitzero"` // stored with Vacated
	Placed  bool      `json:"placed,omitzero"`  // stored once the second rename is on disk
	// Secret ends the names of prepared and former files. It is "" for a database, which only its server can read.
	Secret string `json:"secret,omitzero"`

	// The other fields are zero unless the dataset is a machine.
	Machine    *machineJournal `json:"machine,omitempty"`
	Definition string          `json:"definition,omitempty"` // from the preparation to the installation
	Volumes    int             `json:"volumes,omitempty"`    // that were created
	Boot       Boot            `json:"boot,omitzero"`
}

// prepared returns the path of the prepared data.
func (j journal) prepared() string { return j.Path + preparedInfix + j.Run + j.Secret }

// swapBegun reports whether the former data may have left the path. Former counts too: a crash after the first rename may
// have kept Vacated from being stored.
func (j journal) swapBegun() bool { return j.Vacated || j.Former != "" }

// newSecret returns a journal.Secret. A web server may serve the folder above a place, without the
// rules that it has for the place. Its clients could guess the name of a run.
func newSecret() string { return "." + strings.ToLower(rand.Text()[:16]) }

// isFor reports whether the journal describes the desired task.
func (j journal) isFor(want desired) bool {
	if j.Machine != nil && j.Phase != Installed && !j.Machine.Place.Equal(want.at.Machine) {
		return false // an operator has corrected the place
	}
	sameRun := j.Run != "" && j.Run == want.task.Run
	return sameRun && j.Choice.Equal(want.task.Choice) && j.Configured == want.target()
}

func (p *place) journalFile() string { return filepath.Join(p.r.folder, p.name+journalSuffix) }

// load reads the journal. Without it, a task begins again, which never deletes former data.
func (p *place) load() {
	var j journal
	if err := readJSON(p.journalFile(), &j); err == nil {
		p.locked(func() { p.journal = j })
	} else if !errors.Is(err, fs.ErrNotExist) {
		p.log.Error("the journal of restores can't be read", "error", err)
	}
}

func readJSON(file string, value any) error {
	text, err := bounded.ReadFile(file, maxJournal)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, value)
}

// enter stores another phase.
func (p *place) enter(phase Phase) error {
	j := p.journal
	j.Phase = phase
	return p.save(j)
}

// save replaces the journal, first on disk.
func (p *place) save(j journal) error {
	if err := p.r.write(p.journalFile(), j); err != nil {
		return fmt.Errorf("write the journal: %w", err)
	}
	advanced := j.Run != p.journal.Run || j.Phase != p.journal.Phase || j.Placed != p.journal.Placed || j.Boot != p.journal.Boot
	if j.Run != "" && advanced {
		p.log.Info("restore", "run", j.Run, "phase", j.Phase, "path", j.Path)
		defer p.r.changed()
	}
	p.locked(func() {
		if j.Phase != p.journal.Phase || j.Boot != p.journal.Boot {
			p.failure = failure{}
		}
		p.journal = j
	})
	return nil
}

// write replaces a file in the folder of the journals.
func (r *Restorer) write(file string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(r.folder, 0o700); err != nil {
		return err
	}
	next := file + ".new"
	if err := os.WriteFile(next, text, 0o600); err != nil {
		return err
	}
	if err := errors.Join(r.sync(next), r.sync(filepath.Dir(r.folder))); err != nil {
		return err
	}
	if err := r.rename(next, file); err != nil {
		return err
	}
	return r.sync(r.folder)
}
