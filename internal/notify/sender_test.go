package notify

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/internal/summary"
)

// The sender of a failover is the only node of the site that the failover has left. If it is killed
// before delivery, that site is down. The next node must still send the same event.
func TestFailoverKeepsItsIDWhenItsSiteFailsLater(t *testing.T) {
	site := summary.Problem{Cause: "site/city-a", Site: "city-a", Stage: 2, Title: "city-a is down"}
	for event, failOver := range map[string]func(*world){
		"happened failover": func(w *world) { w.failOver("shop") },
		"happened promotion/orders": func(w *world) {
			w.notices = []Notice{{Cause: "promotion/orders", Left: "city-a", Since: time.Now(), Learned: time.Now()}}
		},
	} {
		t.Run(event, func(t *testing.T) {
			var tried queued
			inWorld(t, func(w *world) { // the first sender, whose receiver does not answer
				w.slow = true
				failOver(w)
				tried = w.expect(4*time.Second, event)[0]
				w.has(site)
				w.expect(time.Minute, "raised site/city-a")
				if !tried.wanted() {
					w.t.Error("the event was dropped during its delivery")
				}
			})
			inWorld(t, func(w *world) { // the next sender; each world begins at the same time
				w.role.Sends = false
				failOver(w)
				w.expect(4 * time.Second)
				w.has(site)
				w.role.Sends = true
				sent := w.expect(time.Minute, event, "raised site/city-a")
				if sent[0].ID != tried.ID || sent[1].Alarm != site.Title {
					w.t.Errorf("found %+v, expected %+v and the site alone", sent, tried.Event)
				}
			})
		})
	}
}

// A failover is part of the failure of its site until it is due alone, also if the sender fails with the site.
func TestNextSenderTellsFailoverWithItsSite(t *testing.T) {
	inWorld(t, func(w *world) {
		w.role.Sends = false
		w.failOver("shop")
		w.expect(2 * time.Second)
		w.failOver("pay")
		w.expect(3 * time.Second)
		w.has(summary.Problem{Cause: "site/city-a", Site: "city-a", Stage: 2, Title: "city-a is down"})
		w.role.Sends = true
		const want = "city-a is down. 2 services failed over from city-a to city-b: 503 (shop and pay)."
		if e := w.expect(time.Minute, "raised site/city-a")[0]; e.Alarm != want {
			w.t.Errorf("found %q, expected %q", e.Alarm, want)
		}
	})
}
