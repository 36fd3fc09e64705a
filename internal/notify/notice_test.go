package notify

import (
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

func TestEachDirectionIsNotifiedOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		for _, source := range []string{"remote", "city-a"} {
			w.notices = []Notice{
				{Code: policy.AlarmCopyReversed, Cause: "direction/photos", Title: source, Since: time.Now().Add(-48 * time.Hour), Learned: time.Now()},
				{Cause: "direction/old", Since: time.Now(), Learned: time.Now().Add(-48 * time.Hour)},
			}
			sent := w.expect(time.Minute, "happened direction/photos")
			if !slices.ContainsFunc(sent, func(q queued) bool { return q.Code == policy.AlarmCopyReversed && q.Alarm == source }) {
				w.t.Errorf("found %+v", sent)
			}
		}
	})
}

func TestNoticeFollowsOneFromAClockThatIsAhead(t *testing.T) {
	inWorld(t, func(w *world) {
		ahead := time.Now().Add(30 * 24 * time.Hour)
		w.notices = []Notice{{Cause: "promotion/orders", Since: ahead, Order: ahead, Learned: ahead}}
		w.expect(time.Minute, "happened promotion/orders")
		w.notices = []Notice{{Cause: "promotion/orders", Since: time.Now(), Order: ahead.Add(time.Millisecond), Learned: time.Now()}}
		w.expect(time.Minute, "happened promotion/orders")
	})
}

func TestFailoversAreToldWithTheirSite(t *testing.T) {
	promote := func(w *world) {
		w.notices = []Notice{{Cause: "promotion/orders", Title: "orders failed over", Left: "a", Since: time.Now(), Learned: time.Now()}}
	}
	site := summary.Problem{Cause: "site/a", Site: "a", Stage: 2, Title: "a is down"}
	inWorld(t, func(w *world) {
		promote(w)
		w.decision.Services = []policy.ServiceStatus{
			{Service: "shop", Reason: policy.MoveFailover, From: []policy.SiteID{"a"}, To: []policy.SiteID{"b"}, Moved: time.Now()},
		}
		w.expect(2 * time.Second)
		w.has(site)
		if sent := w.expect(time.Minute, "raised site/a"); sent[0].Alarm != "a is down. shop failed over from a to b. orders failed over." {
			t.Errorf("found the text %q", sent[0].Alarm)
		}
		promote(w) // after the notification
		w.expect(5*time.Second, "happened promotion/orders")
		w.has()
		w.expect(time.Minute, "cleared site/a")

		promote(w) // the site returns before its notification is due
		w.has(site)
		w.expect(2 * time.Second)
		w.has()
		w.expect(3*time.Second, "happened promotion/orders")
	})
}
