package web

import (
	"strings"
	"testing"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

// wantInElement checks that an element of an operator's page contains all texts.
func wantInElement(t *testing.T, b Backend, id string, texts ...string) {
	t.Helper()
	v := newView(b)
	v.role = api.Operate
	next(t, v, 0)
	for _, text := range texts {
		if got := string(v.elements[id].html); !strings.Contains(got, text) {
			t.Errorf("%s does not show %q: %s", id, text, got)
		}
	}
}

func TestUnreachableSiteStaysDrained(t *testing.T) {
	b := node(services(1))
	b.status.Summary.Sites[0].State = summary.Unreachable
	b.status.Decision.Sites = []policy.SiteStatus{{Site: "city-a", Drained: true}}
	wantInElement(t, b, "sites", ">drained<", ">unreachable<", "End the drain of city-a", "clear=yes")
}
