package web

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/probe/link"
)

// Each minute has its worst value, and a chart has a gap where a value is unknown.
func TestHistoryOfOneHour(t *testing.T) {
	var h history
	for minute, values := range [][]float64{{0.001, 0.003, 0.002}, {0.001, unknown, 0.001}, {0.002}} {
		for i, v := range values {
			site := v
			if math.IsNaN(v) {
				site = unreachable
			}
			h.add(noon.Add(time.Duration(minute)*time.Minute+time.Duration(i)*10*time.Second), map[string]float64{"link/dwdm": v, "site/city-a": site})
		}
	}
	saved, err := h.encode()
	if err != nil {
		t.Fatal(err)
	}
	h = history{}
	if err := h.decode(saved); err != nil {
		t.Fatal(err)
	}
	h.add(noon.Add(5*time.Minute), map[string]float64{"link/dwdm": 0.002, "site/city-a": 2}) // the node did not run for two minutes
	s := &state{series: h.copy()}
	want := []float64{0.003, math.NaN(), 0.002, math.NaN(), math.NaN(), 0.002}
	if got := s.series["link/dwdm"]; fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %v, want %v", got, want)
	}
	c := s.chart("link/dwdm", 5*time.Millisecond, milliseconds)
	if diff := cmp.Diff(&chartData{Line: "M54 9.1h.5M56 12.7h.5M59 12.7h.5", Limit: "1.8", Text: "up to 3 ms in the last hour"}, c); diff != "" {
		t.Errorf("chart (-want +got):\n%s", diff)
	}
	s.Summary.Sites = []summary.Site{{Site: "city-a"}}
	spans := []spanData{{"serves", 54, 1}, {"unreachable", 55, 1}, {"serves", 56, 1}, {"serves", 59, 1}}
	if diff := cmp.Diff([]laneData{{"city-a", spans}}, s.lanes()); diff != "" {
		t.Errorf("lanes (-want +got):\n%s", diff)
	}

	h.add(noon.Add(-time.Hour), map[string]float64{"link/dwdm": 0.001, "site/city-a": 2}) // the clock was set back
	if got := h.copy()["link/dwdm"]; len(got) != len(want) {
		t.Errorf("%d values after the clock was set back, want %d", len(got), len(want))
	}

	for minute := range 200 {
		h.add(noon.Add(time.Duration(minute+6)*time.Minute), map[string]float64{"link/dwdm": 0.001})
	}
	if all := h.copy(); len(all) != 1 || len(all["link/dwdm"]) != historyMinutes {
		t.Errorf("%d series after a site was removed, %d values after some hours", len(all), len(all["link/dwdm"]))
	}
}

func TestUnknownHourIsNotZero(t *testing.T) {
	s := &state{series: map[string][]float64{"link/dwdm": {unknown, unknown}}}
	if c := s.chart("link/dwdm", 5*time.Millisecond, milliseconds); c.Line != "" || c.Text != "unknown in the last hour" {
		t.Errorf("%+v", c)
	}
}

// A link that has just failed still has round-trip times of the last 10 seconds.
func TestFailedLinkHasNoRoundTripTime(t *testing.T) {
	l := api.LinkStatus{Name: "dwdm", State: link.Down}
	l.Last10s.Replies, l.Last10s.P50 = 5, time.Millisecond
	s := &state{}
	s.Links = []api.LinkStatus{l}
	if m := linkMeter(l); m.Value != "down" || !math.IsNaN(s.values()["link/dwdm"]) {
		t.Errorf("%+v, history %v", m, s.values())
	}
}

// The strip of events draws the newest event of a minute last: an outage is not hidden below an earlier return.
func TestNewestEventIsOnTop(t *testing.T) {
	s := &state{events: []api.Event{{Kind: api.EventAlarm, At: noon}, {Kind: api.EventReturn, At: noon.Add(-10 * time.Second)}}}
	s.Summary.Now = noon
	want := []markData{{api.EventReturn, 59}, {api.EventAlarm, 59}}
	if diff := cmp.Diff(want, s.history().(historyData).Marks); diff != "" {
		t.Errorf("marks (-want +got):\n%s", diff)
	}
}

// A reachable site keeps its answers if all endpoints are down.
func TestOutageIsNotGreen(t *testing.T) {
	s := &state{Status: node(services(1)).status}
	s.Summary.Sites[0].Answers, s.Summary.Services[0].Cells[0].State = 1, summary.Down
	var h history
	h.add(noon, s.values())
	s.series = h.copy()
	if diff := cmp.Diff([]spanData{{"failing", 59, 1}}, s.lanes()[0].Spans); diff != "" {
		t.Errorf("city-a (-want +got):\n%s", diff)
	}
}
