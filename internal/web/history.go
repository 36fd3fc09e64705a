package web

import (
	"bytes"
	"context"
	"encoding/gob"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	historyMinutes = 60
	historyHours   = 30 * 24
	sampleInterval = 10 * time.Second // the window of a link's round-trip times
)

// Values of a minute without a number. They can be saved on disk.
var (
	unknown     = math.NaN()      // not measured: charts have a gap there
	failing     = math.MaxFloat64 // of a site that answers with an endpoint that is down
	unreachable = math.Inf(1)     // of a site; worse than any other value
)

// history has the last hour of each link, each copy of data and each site: one value per minute, the newest last.
type history struct {
	hourly bool // it has 30 days instead, and hours take the place of minutes

	mu sync.Mutex // guards the values
	historyValues
}

// historyValues are saved on disk.
type historyValues struct {
	Minute int64 // of the newest values, since 1970
	Series map[string][]float64
}

// add records values, and reports whether a minute has begun. The value of a minute is its worst sample: unknown, or else the largest.
func (h *history) add(now time.Time, values map[string]float64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	minute, length, old := now.Unix()/60, historyMinutes, h.Series
	if h.hourly {
		minute, length = minute/60, historyHours
		for key, s := range old { // a series can pause: a replica has none while it is the primary
			if _, has := values[key]; !has && slices.ContainsFunc(s, func(v float64) bool { return !math.IsNaN(v) }) {
				values[key] = unknown
			}
		}
	}
	begun := max(0, min(minute-h.Minute, int64(length)))                             // minutes since the last call; 0 if the clock was set back
	h.historyValues = historyValues{minute, make(map[string][]float64, len(values))} // without removed links, datasets and sites
	for key, value := range values {
		s := old[key]
		if last := len(s) - 1; last >= 0 && begun == 0 {
			s[last] = max(s[last], value) // unknown if either of them is
		} else {
			if last >= 0 && begun > 1 { // the node did not run
				s = append(s, slices.Repeat([]float64{unknown}, int(begun-1))...)
			}
			s = append(s, value)
		}
		h.Series[key] = s[max(0, len(s)-length):]
	}
	return begun != 0
}

// encode returns the values for decode.
func (h *history) encode() ([]byte, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var b bytes.Buffer
	err := gob.NewEncoder(&b).Encode(h.historyValues)
	return b.Bytes(), err
}

// decode continues with the values of a former process; nil has none.
func (h *history) decode(saved []byte) error {
	if saved == nil {
		return nil
	}
	return gob.NewDecoder(bytes.NewReader(saved)).Decode(&h.historyValues)
}

// copy returns all series.
func (h *history) copy() map[string][]float64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := maps.Clone(h.Series)
	for key, s := range all {
		all[key] = slices.Clone(s)
	}
	return all
}

// KeepHours continues with the hourly values of the last process, nil if there was none. Run passes them to save after each
// hour and at its end: they are too large to be written each minute.
func (d *Dashboard) KeepHours(saved []byte, save func(hours []byte)) {
	d.saveHours = save
	if err := d.hours.decode(saved); err != nil {
		d.log.Warn("charts of 30 days start anew", "error", err)
	}
}

// saveTo passes the values to a function, unless that is nil.
func (h *history) saveTo(save func([]byte)) {
	if values, err := h.encode(); err == nil && save != nil { // gob can encode all its values
		save(values)
	}
}

// Run records the history and reads stores for the viewers until ctx ends.
func (d *Dashboard) Run(ctx context.Context) error {
	var reads supervise.WaitGroup
	defer reads.Wait()
	defer d.hours.saveTo(d.saveHours)
	tick := time.Tick(sampleInterval)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-d.catalog.wake:
			d.catalog.startReads(ctx, &reads)
			continue
		case <-tick:
		}
		s, err := readState(ctx, d.backend, 0)
		if err != nil {
			continue // the node stops
		}
		if d.history.add(s.now(), s.values()) {
			d.history.saveTo(d.save)
		}
		if d.hours.add(s.now(), s.values()) {
			d.hours.saveTo(d.saveHours)
		}
	}
}

// values returns the present value of each series: seconds, or the number of services that a site answers.
func (s *state) values() map[string]float64 {
	values := map[string]float64{}
	for _, l := range s.Links {
		values[linkKey(l.Name)] = unknown
		if measured(l) {
			values[linkKey(l.Name)] = l.Last10s.P50.Seconds()
		}
	}
	for _, c := range s.copies() {
		values[c.key()] = unknown
		if c.rpo != nil {
			values[c.key()] = c.rpo.Seconds()
		}
	}
	for _, site := range s.Summary.Sites {
		switch key := siteKey(string(site.Site)); {
		case site.State == summary.Unreachable:
			values[key] = unreachable
		case s.downAt(site.Site) > 0:
			values[key] = failing
		default:
			values[key] = float64(site.Answers)
		}
	}
	return values
}

func linkKey(name string) string { return "link/" + name }
func siteKey(name string) string { return "site/" + name }

// chartData is a line chart, one unit wide for each value.
type chartData struct {
	Line  string // path with a gap for each unknown value
	Limit string // height of the limit, "" if there is none
	Text  string
}

const chartHeight = 20

// chart returns the chart of a series, nil if the node has just started.
func (s *state) chart(key string, limit time.Duration, format func(time.Duration) string) *chartData {
	values := s.series[key]
	if len(values) < 2 {
		return nil
	}
	return lineChart(values, historyMinutes, "in the last hour", limit, format)
}

// lineChart returns the chart of some seconds, which end at its right edge.
func lineChart(values []float64, width int, period string, limit time.Duration, format func(time.Duration) string) *chartData {
	highest, text := -1.0, "unknown "+period
	for _, v := range values {
		if v > highest { // never true for an unknown value
			highest, text = v, "up to "+format(time.Duration(v*float64(time.Second)))+" "+period
		}
	}
	top := 1.1 * max(highest, limit.Seconds(), 1e-9)
	height := func(v float64) string { return fmt.Sprintf("%.1f", chartHeight*(1-v/top)) }
	var line strings.Builder
	pen := "M"
	for i, v := range values {
		if math.IsNaN(v) {
			pen = "M"
			continue
		}
		x := width - len(values) + i
		fmt.Fprintf(&line, "%s%d %s", pen, x, height(v))
		if pen == "M" {
			line.WriteString("h.5") // a single value between two gaps is visible
		}
		pen = "L"
	}
	c := &chartData{Line: line.String(), Text: text}
	if limit > 0 {
		c.Limit = height(limit.Seconds())
	}
	return c
}

// laneData shows when a site answered services in the last hour.
type laneData struct {
	Site  string
	Spans []spanData // with a gap where the node did not run
}

type spanData struct {
	State           string // "serves", "failing", "idle" or "unreachable"
	Minute, Minutes int    // hours in a lane of 30 days
}

// Height and Top differ by state, so that color is not the only difference.
func (s spanData) Height() int {
	return map[string]int{"serves": 8, "failing": 6, "unreachable": 4, "idle": 2}[s.State]
}

func (s spanData) Top() int { return 8 - s.Height() }

func (s *state) lanes() []laneData { return s.lanesOf(historyMinutes) }

func (s *state) lanesOf(width int) []laneData {
	var list []laneData
	for _, site := range s.Summary.Sites {
		lane, values := laneData{Site: string(site.Site)}, s.series[siteKey(string(site.Site))]
		for i, v := range values {
			state, minute := "idle", width-len(values)+i
			switch {
			case math.IsNaN(v):
				continue
			case v == unreachable:
				state = "unreachable"
			case v == failing:
				state = "failing"
			case v > 0:
				state = "serves"
			}
			if last := len(lane.Spans) - 1; last >= 0 && lane.Spans[last].State == state && lane.Spans[last].Minute+lane.Spans[last].Minutes == minute {
				lane.Spans[last].Minutes++
				continue
			}
			lane.Spans = append(lane.Spans, spanData{state, minute, 1})
		}
		list = append(list, lane)
	}
	return list
}
