package dnsserver

import (
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
)

const floodedKey = 0x0123456789abcdef

// countActions counts n answers of a key at one time.
func countActions(t *rateTable, key uint64, now millis, n int) (got [3]int) {
	for range n {
		got[t.count(key, now)]++
	}
	return got
}

func TestBurstAboveTheLimit(t *testing.T) {
	for _, limit := range []int{1, 15, 16, 17, 500, MaxResponses} {
		table := newRateTable(uint32(limit))
		for _, now := range []millis{0, rateWindow + 1, 3_600_000} {
			want := [3]int{sendWhole: limit, sendTruncated: 50, sendNothing: 50}
			if got := countActions(table, floodedKey, now, limit+100); got != want {
				t.Errorf("limit %d at %d ms: truncated, dropped, whole: %v, want %v", limit, now, got, want)
			}
		}
	}
}

// No timing gets more than the limit into any second, also not across the wrap of the clock.
func TestNoSecondExceedsTheLimit(t *testing.T) {
	const seconds = 20
	rng := rand.New(rand.NewPCG(1, 2))
	for _, tt := range []struct {
		name    string
		queries func(ms int) int
	}{
		{"flood", func(int) int { return 50 }},
		{"slightly above", func(ms int) int { return min(ms%3, 1) }},
		{"around the end of a second", func(ms int) int { return map[int]int{0: 1, 990: 600, 1020: 600}[ms%3000] }},
		{"random bursts", func(int) int { return 400 * (rng.IntN(200) / 199) }},
	} {
		for _, limit := range []int{1, 17, 500} {
			table, start := newRateTable(uint32(limit)), millis(math.MaxUint32-5000)
			var whole [seconds * 1000]int
			inSecond, most := 0, 0
			for ms := range whole {
				whole[ms] = countActions(table, floodedKey, start+millis(ms), tt.queries(ms))[sendWhole]
				inSecond += whole[ms]
				most = max(most, inSecond)
				if ms >= 1000 {
					inSecond -= whole[ms-1000]
				}
			}
			if most != limit {
				t.Errorf("%s: up to %d answers in a second, want %d", tt.name, most, limit)
			}
		}
	}
}

func TestSteadyRateBelowTheLimitLosesNothing(t *testing.T) {
	for _, limit := range []int{10, 17, 33, 500, 10_000} {
		table, rate := newRateTable(uint32(limit)), limit*9/10
		for i := range 10 * rate {
			if table.count(floodedKey, millis(i*1000/rate)) != sendWhole {
				t.Fatalf("limit %d: answer %d at %d per second was limited", limit, i, rate)
			}
		}
	}
}

// A million forged networks per second replace all entries many times.
func TestFullTableLimitsOnlyTheFlood(t *testing.T) {
	table, rng := newRateTable(500), rand.New(rand.NewPCG(3, 4))
	whole := 0
	for ms := range millis(1000) {
		whole += countActions(table, floodedKey, ms, 5)[sendWhole]
		for range 1000 {
			if table.count(rng.Uint64(), ms) != sendWhole {
				t.Fatalf("the first answer of a key was limited at %d ms", ms)
			}
		}
	}
	if whole != 500 {
		t.Errorf("the flooded key got %d answers, want 500", whole)
	}
}

func TestKeysInOneSetHaveTheirOwnLimit(t *testing.T) {
	table := newRateTable(500)
	for i := range uint64(3 * rateWays) {
		if got := countActions(table, floodedKey+i<<32, millis(i), 600)[sendWhole]; got != 500 {
			t.Errorf("key %d got %d answers, want 500", i, got)
		}
	}
}

func TestThreadsShareTheLimit(t *testing.T) {
	table := newRateTable(500)
	var sums [3]atomic.Int64
	var threads sync.WaitGroup
	for i := range millis(4) { // their times differ
		threads.Go(func() {
			for act, n := range countActions(table, floodedKey, 5000+100*i, 5000) {
				sums[act].Add(int64(n))
			}
		})
	}
	threads.Wait()
	if got := fmt.Sprint(sums[sendWhole].Load(), sums[sendTruncated].Load(), sums[sendNothing].Load()); got != "500 9750 9750" {
		t.Errorf("whole, truncated, dropped: %s, want 500 9750 9750", got)
	}
}
