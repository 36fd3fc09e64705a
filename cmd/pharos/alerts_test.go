package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestCommandsInAlertRules parses the command of each alert. x stands for its labels.
func TestCommandsInAlertRules(t *testing.T) {
	text, err := os.ReadFile("../../deploy/prometheus/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	rules := regexp.MustCompile(`{{.*?}}`).ReplaceAllString(string(text), "x")
	commands := regexp.MustCompile(`command: "(pharos .*)"`).FindAllStringSubmatch(rules, -1)
	if alerts := strings.Count(rules, "- alert:"); len(commands) != alerts {
		t.Errorf("found %d commands, expected one for each of the %d alerts", len(commands), alerts)
	}
	for _, m := range commands {
		parses(t, "alerts.yml", m[1])
	}
}
