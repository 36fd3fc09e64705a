package replication

import (
	"bytes"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/store"
)

func TestFieldsOfReleases(t *testing.T) {
	testkit.KeepsFields(t, map[string]any{
		"state": State{}, "orders": Orders{}, "seen": remembered{}, "generation": generation{},
	})
}

// signAsLater returns the current record with more fields. It signs without the types of this release.
func (s *siege) signAsLater(more map[string]any) []byte {
	var fields map[string]any
	d := json.NewDecoder(bytes.NewReader(s.record()))
	d.UseNumber()
	if err := d.Decode(&fields); err != nil {
		s.t.Fatal(err)
	}
	delete(fields, "signature")
	maps.Copy(fields, more)
	text, _ := json.Marshal(fields)
	fields["signature"] = ed25519.Sign(keyOf("a"), fmt.Appendf(nil, "pharos control record\x00photos\x00there\x00%s", text))
	text, _ = json.Marshal(fields)
	return text
}

func TestRecordKeepsFieldsOfLaterRelease(t *testing.T) {
	besiege(t, func(s *siege) {
		s.restart("a", true, func() {
			s.plant(s.signAsLater(map[string]any{"region": "north", "orders": map[string]any{"throttle": 5}}))
		})
		s.expectStates("here to there in sync")
		if err := s.r.Order(s.t.Context(), "photos", "", func(o *Orders) { o.Paused = true }); err != nil {
			s.t.Fatal(err)
		}
		s.expectStates("here to there paused")
		if text := string(s.record()); !strings.Contains(text, `"region":"north"`) || !strings.Contains(text, `"throttle":5`) {
			s.t.Errorf("found %s, expected both later fields", text)
		}
		s.restart("a", true, func() { s.plant(bytes.Replace(s.record(), []byte("north"), []byte("south"), 1)) })
		s.expectBlocked("it was changed")
	})
}

func TestRecordOfLaterFormatIsLeftAlone(t *testing.T) {
	besiege(t, func(s *siege) {
		var later []byte
		s.restart("a", true, func() {
			later = s.signAsLater(map[string]any{"format": 1})
			s.plant(later)
		})
		time.Sleep(twoRuns)
		if got := only(s.t, s.r); !strings.Contains(got.Reason, store.ErrLaterRelease.Error()) {
			s.t.Errorf("found %s: %s", got.Condition, got.Reason)
		}
		if err := s.r.Renew(s.t.Context(), "photos"); !errors.Is(err, store.ErrLaterRelease) || !bytes.Equal(s.record(), later) {
			s.t.Errorf("renew: found %v and %s", err, s.record())
		}
	})
}
