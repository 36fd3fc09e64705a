package replication

import (
	"encoding/json"
	"os"
	"path/filepath"

	"github.com/scloudstack/pharos/safeguard/atomicfile"
	"github.com/scloudstack/pharos/store"
)

// stateFile has the last known record of the lease. It keeps the RPO known if the node starts while the target is down.
func (j *job) stateFile() string {
	return filepath.Join(j.cfg.Folder, "replication", j.dataset.Name, j.target.Name+".json")
}

func (j *job) loadState() {
	text, err := os.ReadFile(j.stateFile())
	var r store.LeaseRecord
	if err == nil && json.Unmarshal(text, &r) == nil {
		r.Owner = "" // until the lease is read
		j.seen(r, nil)
		j.saved, j.savedPoint = j.state.CompleteTo, j.state.Stored
	}
}

// saveState writes the file if the copy is complete to another time than before, or has a new recovery point.
func (j *job) saveState(r store.LeaseRecord) {
	var s State // of the record: that of the job may be newer
	if j.cfg.Folder == "" || json.Unmarshal(r.State, &s) != nil {
		return
	}
	alreadySaved := s.CompleteTo.Equal(j.saved) && s.Stored == j.savedPoint
	if alreadySaved {
		return
	}
	j.saved, j.savedPoint = s.CompleteTo, s.Stored
	if err := saveJSON(j.stateFile(), r); err != nil {
		j.log.Warn("the state of a copy can't be saved", "error", err)
	}
}

// saveJSON replaces a file in the data folder.
func saveJSON(path string, value any) error {
	text, err := json.Marshal(value)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(path), 0o700)
	}
	if err == nil {
		err = atomicfile.WriteUnsynced(path, text, 0o600)
	}
	return err
}
