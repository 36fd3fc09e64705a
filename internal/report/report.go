package report

import (
	"crypto/ed25519"
	"errors"
	"fmt"

	"github.com/scloudstack/pharos/cluster"
)

// Evidence is the input of a page.
type Evidence struct {
	Cluster string        `json:"cluster"`
	Entries []SignedEntry `json:"entries" doc:"the run, then earlier drills of its plan, the newest first"`
}

// SignedEntry is an entry as nodes store it.
type SignedEntry struct {
	Sealed []byte `json:"sealed" doc:"the entry with its signatures"`
	Key    []byte `json:"key" doc:"the public key that has signed it"`
}

// formats has every format that a release has written. Render writes the last one.
var formats = []func(cluster string, entries []entry) ([]byte, error){renderFormat1}

// entry is a decoded SignedEntry.
type entry struct {
	*cluster.Sealed
	key ed25519.PublicKey
}

// Render returns the page. It is ASCII, and has no control characters but line feeds.
func Render(e Evidence) ([]byte, error) {
	entries, err := e.decode()
	if err != nil {
		return nil, err
	}
	return formats[len(formats)-1](e.Cluster, entries)
}

func (e Evidence) decode() ([]entry, error) {
	if len(e.Entries) == 0 {
		return nil, errors.New("found no signed entries, expected that of a run")
	}
	list := make([]entry, len(e.Entries))
	for i, signed := range e.Entries {
		sealed, err := cluster.DecodeSealed(signed.Sealed)
		if err != nil {
			return nil, fmt.Errorf("entry %d is damaged: %w", i+1, err)
		}
		list[i] = entry{sealed, signed.Key}
	}
	return list, nil
}
