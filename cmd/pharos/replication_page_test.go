package main

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/replication"
)

func TestPageAdvisesToRepeatAChmod(t *testing.T) {
	s := replication.Status{Dataset: "photos", Source: "west", Target: "east"}
	if err := json.Unmarshal([]byte(`{"closed": {"count": 1, "first": ["* secret"]}}`), &s.Findings); err != nil {
		t.Fatal(err)
	}
	text := printed(func(p *page) { p.replication([]replication.Status{s}, true, time.Now()) })
	for want, expected := range map[string]bool{"* secret": true, "still open in west": true, "Repeat the chmod in west": true, "reverse": false} {
		if strings.Contains(text, want) != expected {
			t.Errorf("expected %q: %t, found:\n%s", want, expected, text)
		}
	}
}
