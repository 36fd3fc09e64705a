package dnsserver

import "sync/atomic"

// millis is a monotonic time in milliseconds. It wraps after 49 days.
type millis uint32

const (
	// rateWindow is a second, and the time that an answer may need from its count to the wire.
	rateWindow millis = 1010
	// clockLag is how far the time of a thread may be behind the times that other threads have stored.
	clockLag millis = 1000

	rateSets = 1 << 13
	rateWays = 4  // entries of a set; a power of two
	portions = 16 // of the limit
)

// action is the fate of an answer.
type action uint8

const (
	sendTruncated action = iota
	sendNothing
	sendWhole
)

// limitedNames are the labels of the actions for answers above the limit.
var limitedNames = [...]string{sendTruncated: "truncated", sendNothing: "dropped"}

// rateTable allows each key a number of answers in any second: a sliding window, without locks and
// in 2.25 MiB.
//
// The answers of a key are numbered in rounds of limit answers, and a round is cut into portions.
// A portion may begin once the same portion of the previous round has been over for a second. So
// most answers only change one word, and keys that are far below the limit touch nothing else.
//
// A new key replaces the least recently used key of its set, and starts at zero. So a full table
// limits nobody, and a key that is flooded stays in it.
type rateTable struct {
	limit   uint32
	portion uint32 // answers
	entries *[rateSets][rateWays]atomic.Uint64
	ended   *[rateSets][rateWays][portions]atomic.Uint32 // millis of each portion's last answer
}

// The fields of an entry, from the lowest bit.
const (
	numberMask = 1<<21 - 1 // answers so far; all rounds after the first count from limit
	dropNext   = 1 << 21   // the last answer above the limit was truncated
	tagMask    = 1<<46 - 1<<22
	usedShift  = 46 // the low 18 bits of the time of the last query
)

func newRateTable(limit uint32) *rateTable {
	return &rateTable{
		limit: limit, portion: (limit + portions - 1) / portions,
		entries: new([rateSets][rateWays]atomic.Uint64), ended: new([rateSets][rateWays][portions]atomic.Uint32),
	}
}

// warm loads the set of a key into the processor's cache. In a loop over a batch, the waits for
// memory overlap; those of count would not.
func (t *rateTable) warm(key uint64) { t.entries[key%rateSets][0].Load() }

// count counts an answer under a key, which must be a hash, and returns the action for it.
func (t *rateTable) count(key uint64, now millis) action {
	set, tag := key%rateSets, key&tagMask
	for {
		way, old := findEntry(&t.entries[set], tag, now)
		var state uint64
		if old&tagMask == tag {
			state = old & (numberMask | dropNext)
		}
		act := sendWhole
		if number, ok := t.advance(&t.ended[set][way], uint32(state&numberMask), now); ok {
			state = state&dropNext | uint64(number)
		} else if state ^= dropNext; state&dropNext != 0 {
			act = sendTruncated
		} else {
			act = sendNothing
		}
		if t.entries[set][way].CompareAndSwap(old, uint64(now)<<usedShift|tag|state) {
			return act
		}
	}
}

// findEntry returns the entry with a tag, or else the least recently used entry of the set.
func findEntry(set *[rateWays]atomic.Uint64, tag uint64, now millis) (way, entry uint64) {
	var entries [rateWays]uint64
	var oldest uint64 // an age, with its way in the lowest bits: max needs no branch
	for way := range uint64(rateWays) {
		e := set[way].Load()
		if e&tagMask == tag {
			return way, e
		}
		entries[way] = e
		oldest = max(oldest, (uint64(now+clockLag)<<usedShift-e)&^(rateWays-1)|way)
	}
	return oldest % rateWays, entries[oldest%rateWays]
}

// advance returns the number of a key after another answer, and false if the limit is reached.
func (t *rateTable) advance(ended *[portions]atomic.Uint32, number uint32, now millis) (uint32, bool) {
	if number+1 < t.portion {
		return number + 1, true // most keys never get further; this saves them the division
	}
	inRound, firstRound := number, number < t.limit
	if !firstRound {
		inRound -= t.limit
	}
	portion, inPortion := inRound/t.portion, inRound%t.portion
	if inPortion == 0 && !firstRound && now+clockLag-millis(ended[portion].Load()) <= rateWindow+clockLag {
		return number, false
	}
	endsRound := inRound+1 == t.limit
	if endsRound || inPortion+1 == t.portion {
		ended[portion].Store(uint32(now)) // before the entry changes, so that the next round finds it
	}
	if endsRound {
		return t.limit, true
	}
	return number + 1, true
}
