package policy

import (
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestAlarmCodesAreDocumented(t *testing.T) {
	codes := func(path, pattern string) (list []string) {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range regexp.MustCompile(pattern).FindAllSubmatch(text, -1) {
			list = append(list, string(match[1]))
		}
		slices.Sort(list)
		return list
	}
	defined, documented := codes("alarm.go", `AlarmCode = "(.+?)"`), codes("../docs/alarms.md", "(?m)^\\| `([a-z]+-[a-z-]+)` \\|")
	if diff := cmp.Diff(defined, documented); diff != "" {
		t.Errorf("the codes and docs/alarms.md differ (-defined +documented):\n%s", diff)
	}
	if n := len(defined); n == 0 || len(slices.Compact(defined)) != n {
		t.Errorf("found the codes %q, expected each once", documented)
	}
}

func TestHeadline(t *testing.T) {
	for want, a := range map[string]AlarmStatus{
		"link dwdm down":                  {Title: "link dwdm down", Separator: "; "},
		"link dwdm down; city-b is up":    {Title: "link dwdm down", Separator: "; ", Detail: "city-b is up"},
		"link dwdm is degraded: loss 1 %": {Title: "link dwdm is degraded", Detail: "loss 1 %"},
	} {
		if got := a.Headline(); got != want {
			t.Errorf("found %q, expected %q", got, want)
		}
	}
}
