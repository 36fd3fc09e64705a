package supervise

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

func buggy() { panic("bug") }

// A panic in any goroutine is logged with its stack and restarts the part. The code that waits for
// the goroutine never continues as if it had succeeded.
func TestPanicRestartsPart(t *testing.T) {
	for name, run := range map[string]func(context.Context) (succeeded bool){
		"the part itself": func(context.Context) bool { buggy(); return true },
		"WaitGroup": func(ctx context.Context) bool {
			var g WaitGroup
			g.Go(ctx, buggy)
			<-ctx.Done()
			g.Wait()
			return true
		},
		"WaitGroup with a foreign context": func(context.Context) bool {
			var g WaitGroup
			g.Go(context.Background(), buggy)
			g.Wait()
			return true
		},
		"Group": func(ctx context.Context) bool {
			g, ctx := WithContext(ctx)
			g.Go(func() error { <-ctx.Done(); return nil })
			g.TryGo(func() error { buggy(); return nil })
			_ = g.Wait()
			return true
		},
		"Go": func(ctx context.Context) bool {
			ended := make(chan error)
			Go(context.WithoutCancel(ctx), func() error { buggy(); return nil }, func(err error) { ended <- err })
			<-ctx.Done()
			return <-ended == nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log bytes.Buffer
				p, begun, result := New(slog.New(slog.NewTextHandler(&log, nil))), time.Now(), errors.New("result")
				var starts []float64
				err := p.Run(t.Context(), func(ctx context.Context) error {
					if starts = append(starts, time.Since(begun).Seconds()); len(starts) == 8 {
						return result
					}
					if run(ctx) {
						t.Error("the panic counts as a success")
					}
					return nil
				})
				if diff := cmp.Diff([]float64{0, 1, 3, 7, 15, 31, 61, 91}, starts); diff != "" || err != result {
					t.Errorf("error %v, starts: %s", err, diff)
				}
				if got := p.Panics(); got.Count != 7 || got.Value != "bug" {
					t.Errorf("found %+v, want 7 panics", got)
				}
				if n := strings.Count(log.String(), "supervise.buggy"); n != 2 {
					t.Errorf("found %d stack traces, want one per minute:\n%s", n, &log)
				}
			})
		})
	}
}

func TestRunEndsDuringBackoff(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	p := New(slog.New(slog.DiscardHandler))
	if err := p.Run(ctx, func(context.Context) error { cancel(); panic("bug") }); err != nil {
		t.Error(err)
	}
}
