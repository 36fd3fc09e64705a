package store

import (
	"context"
	"io"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"
)

// Requests counts the requests to buckets, and the bytes of their bodies.
type Requests struct {
	Writes   int64 `json:"writes"` // all but GET and HEAD
	Lists    int64 `json:"lists"`
	Reads    int64 `json:"reads"`
	Sent     int64 `json:"sent_bytes"`
	Received int64 `json:"received_bytes"`
}

func (t *Requests) add(more Requests) {
	*t = Requests{t.Writes + more.Writes, t.Lists + more.Lists, t.Reads + more.Reads, t.Sent + more.Sent, t.Received + more.Received}
}

// Usage is the use of buckets in the last day, or since the first request if that is later.
type Usage struct {
	Requests
	Since       time.Time     `json:"since"`
	Credentials []Credentials `json:"credentials"`
}

// PerDay returns the traffic of a day at the same rate.
func (u Usage) PerDay(now time.Time) Requests {
	scale := func(n int64) int64 { return int64(float64(n) * 24 / max(now.Sub(u.Since), time.Second).Hours()) }
	return Requests{scale(u.Writes), scale(u.Lists), scale(u.Reads), scale(u.Sent), scale(u.Received)}
}

// Meter measures the Usage of a task. Its zero value is ready for use.
type Meter struct {
	mu      sync.Mutex
	first   time.Time
	hours   map[int]*Requests  // by the hours since first
	buckets map[string]metered // by endpoint and name
}

const meteredHours = 24 // before the current hour

type meterKey struct{}

// WithMeter returns a context whose requests to buckets are counted by m.
func WithMeter(ctx context.Context, m *Meter) context.Context {
	return context.WithValue(ctx, meterKey{}, m)
}

func (m *Meter) count(from metered, t Requests) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.hours == nil {
		m.first, m.hours, m.buckets = time.Now(), map[int]*Requests{}, map[string]metered{}
	}
	now := int(time.Since(m.first) / time.Hour)
	if m.hours[now] == nil {
		m.hours[now] = new(Requests)
		maps.DeleteFunc(m.hours, func(hour int, _ *Requests) bool { return hour < now-meteredHours })
	}
	m.hours[now].add(t)
	m.buckets[from.endpoint+"/"+from.bucket] = from
}

// Usage returns false if no request was made.
func (m *Meter) Usage() (Usage, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	oldest := max(int(time.Since(m.first)/time.Hour)-meteredHours, 0)
	u := Usage{Since: m.first.Add(time.Duration(oldest) * time.Hour)}
	for hour, t := range m.hours {
		if hour >= oldest {
			u.add(*t)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(m.buckets)) {
		u.Credentials = append(u.Credentials, m.buckets[name].keys.describe(m.buckets[name].bucket))
	}
	return u, m.hours != nil
}

// metered counts each request that a bucket has answered in the Meter of its context, and reports refusals to its keychain.
type metered struct {
	next             http.RoundTripper
	endpoint, bucket string
	keys             *keychain
}

func (t metered) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.next.RoundTrip(req)
	if err == nil && (resp.StatusCode == http.StatusForbidden || resp.StatusCode == http.StatusBadRequest) { // ExpiredToken has 400
		t.keys.rejected()
	}
	m, _ := req.Context().Value(meterKey{}).(*Meter)
	if m == nil || err != nil {
		return resp, err
	}
	one := Requests{Sent: max(req.ContentLength, 0)}
	switch query := req.URL.Query(); {
	case req.Method != http.MethodGet && req.Method != http.MethodHead:
		one.Writes = 1
	case query.Has("prefix") || query.Has("uploadId"):
		one.Lists = 1
	default:
		one.Reads = 1
	}
	m.count(t, one)
	resp.Body = meteredBody{resp.Body, m, t}
	return resp, nil
}

type meteredBody struct {
	io.ReadCloser
	meter *Meter
	from  metered
}

func (b meteredBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.meter.count(b.from, Requests{Received: int64(n)})
	return n, err
}
