package dblog

import (
	"encoding/binary"
	"os"
	"slices"
	"strings"
	"testing"
)

// TestSettingsOfARestoredServer raises a limit in the log and lowers it again.
func TestSettingsOfARestoredServer(t *testing.T) {
	record := func(manager, operation byte, values ...uint32) []byte {
		r := slices.Concat(make([]byte, recordHeader), []byte{255, byte(4 * len(values))}, must(binary.Append(nil, binary.LittleEndian, values)))
		r[16], r[17] = operation, manager
		return r
	}
	s := segments{root: must(os.OpenRoot(t.TempDir())), uid: -1, gid: -1, first: 1, timeline: 1}
	defer func() { _ = s.root.Close() }()
	s.note(record(xlogManager, 0x60, 100, 8, 10, 5, 64, 2, 0))
	s.note(record(xlogManager, 0x60, 300, 8, 10, 0, 64, 1, 0))
	s.note(record(originManager, 0, 0, 0, 15))
	for _, name := range []string{"postgresql.conf", "postgresql.auto.conf", settingsFile} {
		if err := s.root.WriteFile(name, []byte("include '/live.conf'\nTimeZone = 'Asia/Tokyo'\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.configure(); err != nil {
		t.Fatal(err)
	}
	required := []string{"max_connections = 300", "max_prepared_transactions = 5", "wal_level = logical", "max_replication_slots = 15"}
	for name, lines := range map[string][]string{
		"postgresql.conf":      {"TimeZone = 'Asia/Tokyo'", "#include 'postgresql.auto.conf.timeline-1'"},
		"postgresql.auto.conf": {"max_logical_replication_workers = 0", "max_worker_processes = 0", "archive_mode = off"},
	} {
		text := string(must(s.root.ReadFile(name)))
		for _, line := range slices.Concat(lines, required) {
			if !strings.Contains(text, "\n"+line+"\n") || strings.Contains(text, "/live.conf") {
				t.Errorf("%s: want %q and no file of the live server, found\n%s", name, line, text)
			}
		}
	}
}
