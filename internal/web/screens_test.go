package web

import (
	"flag"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/html"

	"github.com/scloudstack/pharos/integration/situations"
	"github.com/scloudstack/pharos/internal/api"
)

var rewrite = flag.Bool("update", false, "rewrite the golden screens")

// TestScreens compares the visible text at the top of the dashboard in each recorded situation with its golden file.
func TestScreens(t *testing.T) {
	for _, s := range situations.All(t) {
		v := newView(demoNode{&fixed{status: s.Status, plans: s.Plans, datasets: s.Datasets}})
		v.role = api.Approve
		next(t, v, 0)
		var screen, problems []string
		for _, id := range []string{"runs", "verdict", "problems"} {
			root, err := html.Parse(strings.NewReader(string(v.elements[id].html)))
			if err != nil {
				t.Fatal(err)
			}
			for n := range root.Descendants() {
				if n.Data == "article" || n.Data == "section" && id == "verdict" {
					screen = append(screen, visibleText(n))
					// Steps and questions are lists, and buttons are beside the command.
					problems = append(problems, regexp.MustCompile(`(?m)^(- |\[|▸).*\n`).ReplaceAllString(visibleText(n), ""))
				}
			}
		}
		situations.Golden(t, "testdata/screens/"+s.Name+".txt", strings.Join(screen, "\n"), problems, *rewrite)
	}
}

// demoNode has the stores of the demo.
type demoNode struct{ *fixed }

func (demoNode) StoreSites() map[string]string {
	return map[string]string{"city-a": "city-a", "city-b": "city-b", "remote": "remote", "vault": "remote"}
}

// visibleText returns the text of an element with a line for each block. Folded parts have only their summary.
func visibleText(root *html.Node) string {
	var b strings.Builder
	var write func(n *html.Node)
	write = func(n *html.Node) {
		acts := n.Data == "a" && slices.ContainsFunc(n.Attr, func(a html.Attribute) bool {
			return strings.HasPrefix(a.Val, "/order") || strings.HasPrefix(a.Val, "/run")
		})
		switch {
		case n.Type == html.TextNode:
			b.WriteString(strings.ReplaceAll(n.Data, "\n", " "))
			return
		case n.Data == "button", n.Data == "svg", n.Parent.Data == "details" && n.Data != "summary":
			return
		}
		around := map[string][2]string{"h2": {"\n", "\n"}, "h3": {"\n", "\n"}, "p": {"\n", "\n"}, "li": {"\n- ", "\n"}, "code": {"\n→ ", "\n"}, "summary": {"\n▸ ", "\n"}}[n.Data]
		if acts {
			around = [2]string{"\n[", "]\n"}
		}
		b.WriteString(around[0])
		for child := range n.ChildNodes() {
			write(child)
		}
		b.WriteString(around[1])
	}
	write(root)
	var text string
	for line := range strings.Lines(b.String()) {
		if fields := strings.Fields(line); len(fields) > 0 {
			text += strings.Join(fields, " ") + "\n"
		}
	}
	return text
}

// The command line prints the cards as they are.
func TestDashboardShowsEachCard(t *testing.T) {
	for _, s := range situations.All(t) {
		v := newView(demoNode{&fixed{status: s.Status, plans: s.Plans, datasets: s.Datasets}})
		next(t, v, 0)
		root, err := html.Parse(strings.NewReader(string(v.elements["runs"].html + v.elements["verdict"].html + v.elements["problems"].html)))
		if err != nil {
			t.Fatal(err)
		}
		shown := visibleText(root.FirstChild)
		for _, c := range s.Status.Summary.Cards {
			for _, text := range append(c.Lines, c.Title, c.Command) {
				if !strings.Contains(shown, text) {
					t.Errorf("%s: the dashboard lacks %q:\n%s", s.Name, text, shown)
				}
			}
		}
	}
}

// Below the banner, only folded parts may have a raw error.
func TestDashboardFoldsRawErrors(t *testing.T) {
	for _, s := range situations.All(t) {
		v := newView(demoNode{&fixed{status: s.Status, plans: s.Plans, datasets: s.Datasets}})
		next(t, v, 0)
		for _, id := range []string{"finishing", "data", "plans", "routes"} {
			root, err := html.Parse(strings.NewReader(string(v.elements[id].html)))
			if err != nil {
				t.Fatal(err)
			}
			if text := situations.RawError(visibleText(root.FirstChild)); text != "" {
				t.Errorf("%s: %s shows %q:\n%s", s.Name, id, text, visibleText(root.FirstChild))
			}
		}
	}
}
