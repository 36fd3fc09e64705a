package node

import (
	"crypto/ed25519"
	"testing"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
)

// TestNewKeyEndsRejection checks that the alarm about rejected messages ends with the reload that has the node's new key. An
// alarm about entries on the disk stays.
func TestNewKeyEndsRejection(t *testing.T) {
	f := &findings{}
	f.setKeys([]config.Node{{Name: "edge-b", PublicKey: ed25519.PublicKey("old")}})
	f.add(cluster.Note{Kind: cluster.NoteRefused, Node: "edge-b", From: "edge-b", Title: "wrong signature"})
	f.add(cluster.Note{Kind: cluster.NoteRefused, Node: "edge-b", Title: "stored entry left out"})
	if list := f.alarms(); len(list) != 2 {
		t.Fatalf("alarms %+v", list)
	}
	f.setKeys([]config.Node{{Name: "edge-b", PublicKey: ed25519.PublicKey("new")}})
	if list := f.alarms(); len(list) != 1 || list[0].Code != policy.AlarmEntriesInvalid || list[0].Cause != "entries/left-out/edge-b" {
		t.Errorf("alarms %+v, expected the one about stored entries", list)
	}
}

// The title of a finding may contain text of an operator, such as the reason of an order.
func TestTitleOfAFindingStaysWhole(t *testing.T) {
	f := &findings{}
	note := cluster.Note{Kind: cluster.NoteFork, Node: "edge-b", Title: "drain (ticket: 17) was signed twice", Detail: "its key is in use twice"}
	f.add(note)
	if list := f.alarms(); len(list) != 1 || list[0].Title != note.Title || list[0].Reason != note.Detail {
		t.Errorf("alarms %+v, expected the title and the detail of %+v", list, note)
	}
}
