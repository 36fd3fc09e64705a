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
	for want, f := range map[string]Fault{
		"link dwdm is down":               {Title: "link dwdm is down"},
		"link dwdm is degraded: loss 1 %": {Title: "link dwdm is degraded", Reason: "loss 1 %"},
		"a fails: EOF; no copy":           {Title: "a fails", Error: "EOF", Effect: "no copy"},
		"a fails: b: EOF; no copy; c too": {Title: "a fails", Reason: "b", Error: "EOF", Effect: "no copy", Detail: "c too"},
	} {
		if got := f.Headline(); got != want {
			t.Errorf("found %q, expected %q", got, want)
		}
	}
}
