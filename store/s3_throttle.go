package store

import (
	"bytes"
	"io"
	"net/http"
	"regexp"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v5"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	// throttleTime is the time for which a request is repeated while the server asks to slow down.
	throttleTime = 2 * time.Minute
	// busyTime is the time after its last other response for which the 503 of a server counts as overload, and not as an outage.
	busyTime = 10 * time.Second
	// largestRepeated is the size in bytes of the largest body that is kept for another attempt. The callers repeat larger ones.
	largestRepeated = 64 << 10
)

// slowDown matches the error codes with which servers ask for fewer requests. MinIO's SlowDownRead means a damaged object.
var slowDown = regexp.MustCompile(`<Code>(SlowDown|Throttling|ThrottlingException|RequestLimitExceeded|RequestThrottled|TooManyRequests)</Code>`)

// throttle repeats the requests that an overloaded server has refused, with exponential backoff. The number of
// workers is limited, so their pauses slow a run down.
type throttle struct {
	next http.RoundTripper
	// The Unix times of the last response that was no refusal, and of the last that asked to slow down.
	served, slowed atomic.Int64
	refused        atomic.Int64 // the same of the first refusal since served; 0 if there was none
}

func (t *throttle) RoundTrip(req *http.Request) (*http.Response, error) {
	hasBody := req.Body != nil && req.Body != http.NoBody
	repeatable := !hasBody || req.ContentLength > 0 && req.ContentLength <= largestRepeated
	var body []byte
	if hasBody && repeatable {
		var err error
		body, err = io.ReadAll(req.Body)
		if _ = req.Body.Close(); err != nil {
			return nil, err
		}
	}
	pauses := backoff.ExponentialBackOff{InitialInterval: 100 * time.Millisecond, RandomizationFactor: 0.5, Multiplier: 2, MaxInterval: 5 * time.Second}
	for end := time.Now().Add(throttleTime); ; {
		if body != nil {
			req = req.WithContext(req.Context())
			req.Body = io.NopCloser(bytes.NewReader(body))
		}
		resp, err := t.next.RoundTrip(req)
		throttled := err == nil && t.overloaded(req, resp)
		if !throttled || !repeatable {
			return resp, err
		}
		if time.Now().After(end) || t.hopeless() {
			return resp, err
		}
		if _ = resp.Body.Close(); !supervise.Sleep(req.Context(), pauses.NextBackOff()) {
			return nil, req.Context().Err()
		}
	}
}

// hopeless reports whether the server has refused all requests for throttleTime. minio-go would repeat that wait.
func (t *throttle) hopeless() bool {
	t.refused.CompareAndSwap(0, time.Now().Unix())
	return !within(&t.refused, throttleTime)
}

func within(at *atomic.Int64, d time.Duration) bool {
	return time.Since(time.Unix(at.Load(), 0)).Abs() < d
}

// overloaded reports whether a response refuses a request only for the moment. Its body can still be read.
func (t *throttle) overloaded(req *http.Request, resp *http.Response) bool {
	if resp.StatusCode != http.StatusServiceUnavailable && resp.StatusCode != http.StatusTooManyRequests {
		if resp.StatusCode < http.StatusInternalServerError {
			t.served.Store(time.Now().Unix())
			t.refused.Store(0)
		}
		return false
	}
	text, _ := io.ReadAll(io.LimitReader(resp.Body, largestRepeated)) // the status says enough
	_ = resp.Body.Close()
	resp.Body = io.NopCloser(bytes.NewReader(text))
	if resp.StatusCode == http.StatusTooManyRequests || slowDown.Match(text) {
		t.slowed.Store(time.Now().Unix())
		return true
	}
	mayAsk := req.Method == http.MethodHead && within(&t.slowed, throttleTime) // its response has no code
	return !bytes.Contains(text, []byte("<Code>SlowDownRead")) && (within(&t.served, busyTime) || mayAsk)
}
