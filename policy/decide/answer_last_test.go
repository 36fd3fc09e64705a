package decide

import (
	"fmt"
	"strings"
	"testing"
)

func TestFailingAnswerKeepsItsLastRecords(t *testing.T) {
	const script = "site city-a city;site city-b city;site remote far standby;service shop failover all_down=servfail;" +
		"endpoint city-a 203.0.113.10 check=a;endpoint city-b 203.0.113.20 check=b;endpoint remote 198.51.100.10 check=r;" +
		"start;probe a=ok b=ok r=ok;probe 3x1s a=refused b=ok r=ok;probe 3x1s a=refused b=refused r=ok;restart after 30s"
	s := newStory(t)
	text := s.run(strings.ReplaceAll(script, ";", "\n"))
	if a := s.state.svcs[0].answers[0]; !a.Fail || a.Last == nil || fmt.Sprint(a.Last.A) != "[{city-b 0 [203.0.113.20]}]" {
		t.Errorf("found %+v with the last records %v:\n%s", a, a.Last, text)
	}
}
