package notify

import (
	"slices"
	"testing"
	"time"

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
