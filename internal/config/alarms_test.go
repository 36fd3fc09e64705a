package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/policy"
)

func writePrivate(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestReceiversWithALateFile(t *testing.T) {
	dir := t.TempDir()
	writePrivate(t, dir, "a.url", "https://chat.example/a")
	path := writePrivate(t, dir, "pharos.yaml", `alarms:
  syslog: local
  receivers:
    a: {slack: {url_file: a.url}}
    b: {alertmanager: {url_file: b.url}, min_severity: critical}
`)
	s, _, err := Load(path, Options{Getenv: noEnv, Starting: true})
	if err != nil {
		t.Fatal(err)
	}
	if cfg, missing := s.Receivers(); missing == nil || len(cfg.All()) != 2 {
		t.Errorf("without the file: %+v, %v", cfg, missing)
	}
	writePrivate(t, dir, "b.url", "http://ann:p%23w@alerts.example")
	cfg, missing := s.Receivers()
	want := []alert.Receiver{
		{Name: "syslog", Kind: alert.KindSyslog, Address: "local"},
		{Name: "a", Kind: alert.KindSlack, Address: "https://chat.example/a"},
		{Name: "b", Kind: alert.KindAlertmanager, Address: "http://ann:p%23w@alerts.example", MinSeverity: policy.Critical},
	}
	if diff := cmp.Diff(want, cfg.All()); diff != "" || missing != nil || cfg.Heartbeat != "" {
		t.Errorf("%v, heartbeat %q (-want +got):\n%s", missing, cfg.Heartbeat, diff)
	}
}

func TestMistakesInReceiversShowNoURL(t *testing.T) {
	for text, want := range map[string]string{
		`receivers: URL`:                                      "expected a mapping of receiver names",
		`receivers: {a: URL}`:                                 "exactly one of the keys",
		`receivers: {a: {min_severity: warning}}`:             "exactly one of the keys",
		`receivers: {a: {webhook: URL, syslog: local}}`:       "exactly one of the keys",
		`receivers: {a: {slack: URL}}`:                        "expected {url_file: FILE}",
		`receivers: {a: {webhook: URL, min_severity: error}}`: "warning or critical",
		`webhook: URL, receivers: {webhook: {webhook: URL}}`:  "has this name already",
	} {
		path := writePrivate(t, t.TempDir(), "pharos.yaml", "alarms: {"+strings.ReplaceAll(text, "URL", `"https://c.example/TOKEN"`)+"}\n")
		if _, _, err := Load(path, Options{Getenv: noEnv}); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "TOKEN") {
			t.Errorf("%s: error %v, want %s", text, err, want)
		}
	}
}
