package integration

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
)

var (
	codeFence   = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	heading     = regexp.MustCompile(`(?m)^#+ (.*)`)
	notInAnchor = regexp.MustCompile(`[^\pL\pN _-]`)
	// Markdown links, and images in HTML.
	pageLink = regexp.MustCompile(`(?:\]\(|src=")([^)"\s]+)`)
	// Code and messages name pages from the root: docs/bgp.md#setup, or 'Setup' in docs/bgp.md.
	pageMention = regexp.MustCompile(`(?:'([A-Z][^'\n]*)' in )?\b(docs/[\w/-]+\.md)(#[\w-]+)?`)
)

// anchor returns the anchor that GitHub gives a heading.
func anchor(title string) string {
	return "#" + strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(title), ""), " ", "-")
}

// sources returns the documents, code and configurations of the repository by their paths.
func sources(t *testing.T) map[string]string {
	t.Helper()
	root, all := os.DirFS(".."), map[string]string{}
	kinds := []string{".md", ".go", ".yaml", ".yml", ".json", ".sql", ".conf", ".cfg", ".service", ".html"}
	err := fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{".git", ".cache", "bin", "dist", "_artifacts"}, d.Name()):
			return fs.SkipDir
		case d.IsDir() || !slices.Contains(kinds, path.Ext(name)):
			return nil
		}
		text, err := fs.ReadFile(root, name)
		all[name] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// links returns the targets in the repository that a file refers to, as paths from its root.
func links(name, text string) (targets []string) {
	for _, m := range pageMention.FindAllStringSubmatch(text, -1) {
		if m[1] != "" {
			m[3] = anchor(m[1])
		}
		targets = append(targets, m[2]+m[3])
	}
	if path.Ext(name) != ".md" {
		return targets
	}
	for _, m := range pageLink.FindAllStringSubmatch(codeFence.ReplaceAllString(text, ""), -1) {
		if strings.HasPrefix(m[1], "#") {
			targets = append(targets, name+m[1])
		} else if !strings.Contains(m[1], ":") {
			targets = append(targets, path.Join(path.Dir(name), m[1]))
		}
	}
	return targets
}

func TestDocumentsHaveNoBrokenLinks(t *testing.T) {
	all, sections := sources(t), map[string]bool{}
	for name, text := range all {
		if path.Ext(name) == ".md" {
			for _, m := range heading.FindAllStringSubmatch(codeFence.ReplaceAllString(text, ""), -1) {
				sections[name+anchor(m[1])] = true
			}
		}
	}
	for name, text := range all {
		for _, target := range links(name, text) {
			if _, err := os.Stat("../" + target); err != nil && !sections[target] {
				t.Errorf("%s refers to %s, which does not exist", name, target)
			}
		}
	}
}

func TestDocumentsAreInTheirIndex(t *testing.T) {
	all := sources(t)
	indexes := map[string]string{
		"docs":           "docs/README.md",
		"docs/reference": "docs/README.md",
		"docs/runbooks":  "docs/runbooks/README.md",
	}
	for folder, index := range indexes {
		listed := append(links(index, all[index]), index)
		for name := range all {
			if path.Dir(name) == folder && path.Ext(name) == ".md" && !slices.Contains(listed, name) {
				t.Errorf("%s has no link to %s", index, name)
			}
		}
	}
}

// TestFrontPageIsShort also finds commands outside the sections that TestFrontPage and TestTour run.
func TestFrontPageIsShort(t *testing.T) {
	const maxWords = 900
	page := sources(t)["README.md"]
	if words := len(strings.Fields(page)); words > maxWords {
		t.Errorf("README.md has %d words, expected at most %d", words, maxWords)
	}
	for _, tested := range []string{"Three name servers that fail over", "Lose a site in the demo"} {
		page = strings.Replace(page, testkit.Section(page, tested), "", 1)
	}
	if blocks := codeFence.FindAllString(page, -1); len(blocks) != 1 || !strings.Contains(blocks[0], "make test") {
		t.Errorf("found the untested blocks %q, expected only that with make run and make test", blocks)
	}
}
