package disk

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/scloudstack/pharos/safeguard/atomicfile"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// Marks are values that a start of the node leaves for the next start. Mark ignores zero fields.
type Marks struct {
	Incarnation uint64 // of the last start
	Chain       string // name of the node's audit chain
	Keys        []byte // all public keys that nodes had
	Refill      RefillMark
	Events      []byte // that the node has seen
	Charts      []byte // of the dashboard
	Hours       []byte // the hourly values of those charts
	Clock       []byte // doubts about the clock
	SignOuts    []byte // sessions of the dashboard that were ended
}

// RefillMark reports whether the node is copying entries from its peers.
type RefillMark uint8

// States of a refill; the zero value leaves the mark unchanged.
const (
	RefillBegun RefillMark = 1 + iota
	RefillEnded
)

// empty reports whether no mark is set.
func (m Marks) empty() bool {
	return m.Incarnation == 0 && m.Chain == "" && m.Keys == nil && m.Refill == 0 && m.Events == nil && m.Charts == nil && m.Hours == nil && m.Clock == nil && m.SignOuts == nil
}

// update replaces the marks that are set in n.
func (m *Marks) update(n Marks) {
	m.Incarnation = cmp.Or(n.Incarnation, m.Incarnation)
	m.Chain = cmp.Or(n.Chain, m.Chain)
	m.Refill = cmp.Or(n.Refill, m.Refill)
	if n.Keys != nil {
		m.Keys = n.Keys
	}
	if n.Events != nil {
		m.Events = n.Events
	}
	if n.Charts != nil {
		m.Charts = n.Charts
	}
	if n.Hours != nil {
		m.Hours = n.Hours
	}
	if n.Clock != nil {
		m.Clock = n.Clock
	}
	if n.SignOuts != nil {
		m.SignOuts = n.SignOuts
	}
}

func (m *Marks) read(key string, value []byte) {
	switch key {
	case keyIncarnation:
		if len(value) == 8 {
			m.Incarnation = binary.BigEndian.Uint64(value)
		}
	case keyChain:
		m.Chain = string(value)
	case keyKeys:
		m.Keys = value
	case keyEvents:
		m.Events = value
	case keyCharts:
		m.Charts = value
	case keyHours:
		m.Hours = value
	case keyClock:
		m.Clock = value
	case keySignOuts:
		m.SignOuts = value
	case keyRefilling:
		m.Refill = RefillBegun
	}
}

func (m Marks) write(r *records) {
	if m.Incarnation > 0 {
		r.put(keyIncarnation, binary.BigEndian.AppendUint64(nil, m.Incarnation))
	}
	if m.Chain != "" {
		r.put(keyChain, []byte(m.Chain))
	}
	if m.Keys != nil {
		r.put(keyKeys, m.Keys)
	}
	if m.Events != nil {
		r.put(keyEvents, m.Events)
	}
	if m.Charts != nil {
		r.put(keyCharts, m.Charts)
	}
	if m.Hours != nil {
		r.put(keyHours, m.Hours)
	}
	if m.Clock != nil {
		r.put(keyClock, m.Clock)
	}
	if m.SignOuts != nil {
		r.put(keySignOuts, m.SignOuts)
	}
	switch m.Refill {
	case RefillBegun:
		r.put(keyRefilling, []byte{1})
	case RefillEnded:
		r.put(keyRefilling, nil)
	}
}

// writeBackup copies the database before entries of peers replace its contents.
func (d *Disk) writeBackup() {
	aside := fmt.Sprintf("%s.readmitted-%s", d.path, d.now().UTC().Format("20060102T150405"))
	if err := copyFile(d.path, aside); err != nil {
		d.log.Error("can't copy the database before the readmission", "error", err)
		return
	}
	d.log.Info("copied the database before the readmission", "copy", aside)
}

// copyFile copies a file. The copy is on disk when it returns. After an error there is no partial
// copy.
func copyFile(from, to string) error {
	in, err := bounded.Open(from, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	if err == nil {
		err = out.Sync()
	}
	err = errors.Join(err, out.Close())
	if err == nil {
		err = atomicfile.SyncFolder(filepath.Dir(to))
	}
	if err != nil {
		err = errors.Join(err, os.Remove(to))
	}
	return err
}
