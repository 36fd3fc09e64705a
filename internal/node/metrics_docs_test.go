package node

import (
	"cmp"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/scloudstack/pharos/bgp"
	"github.com/scloudstack/pharos/internal/observe"
	"github.com/scloudstack/pharos/probe/link"
)

// sortedWords returns the words of a text, sorted and joined by commas.
func sortedWords(text string) string {
	return strings.Join(slices.Sorted(slices.Values(regexp.MustCompile(`\w+`).FindAllString(text, -1))), ",")
}

// definedMetrics returns the labels of all metrics by name, also of those without a series.
func definedMetrics(t *testing.T, n *Node) map[string]string {
	t.Helper()
	optional, log := prometheus.NewRegistry(), slog.New(slog.DiscardHandler)
	bgp.New(bgp.Config{}, log, optional)
	link.New(link.Config{}, log, optional)
	if _, err := observe.New(nil, nil, log, optional); err != nil {
		t.Fatal(err)
	}
	descs := make(chan *prometheus.Desc, 1000)
	n.registry.Describe(descs)
	optional.Describe(descs)
	close(descs)
	defined := map[string]string{}
	described := regexp.MustCompile(`fqName: "(pharos_\w+)".*variableLabels: \{(.*?)\}`)
	for d := range descs {
		if m := described.FindStringSubmatch(d.String()); m != nil {
			defined[m[1]] = sortedWords(m[2])
		}
	}
	files, _ := filepath.Glob("*.go") // the collector of the parts does not describe its metrics
	call := regexp.MustCompile(`\bdesc\("(\w+)", "[^"]*"([^)]*)\)`)
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range call.FindAllStringSubmatch(string(source), -1) {
			defined["pharos_"+m[1]] = sortedWords(m[2])
		}
	}
	return defined
}

func TestMetricsAreDocumented(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	families, err := r.node.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	types, defined := map[string]string{}, definedMetrics(t, r.node)
	for _, f := range families {
		types[f.GetName()] = strings.ToLower(f.GetType().String())
		if _, ok := defined[f.GetName()]; !ok && strings.HasPrefix(f.GetName(), "pharos_") {
			t.Errorf("found no definition of %s", f.GetName())
		}
	}
	for name, labels := range defined {
		byName := "gauge"
		if strings.HasSuffix(name, "_total") {
			byName = "counter"
		}
		defined[name] = cmp.Or(types[name], byName) + " " + labels
		if strings.Contains(labels, "quantile") && types[name] != "summary" {
			t.Errorf("%s has the label quantile, but is no summary", name)
		}
	}
	page, err := os.ReadFile("../../docs/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	documented := map[string]string{}
	for _, m := range regexp.MustCompile("(?m)^\\| `(pharos_\\w+)` \\| (\\w+) \\|([^|]*)\\| \\S").FindAllStringSubmatch(string(page), -1) {
		documented[m[1]] = m[2] + " " + sortedWords(m[3])
	}
	if diff := gocmp.Diff(defined, documented); diff != "" {
		t.Errorf("docs/metrics.md differs (-code +page):\n%s", diff)
	}
}
