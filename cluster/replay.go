package cluster

// window detects replayed packets, also if the network reorders packets (RFC 6479).
type window struct {
	incarnation uint64
	top         uint64
	seen        [windowSize / 64]uint64 // a bit for each counter, at counter % windowSize
}

const windowSize = 1024

// verdict is the result of checking a packet against a window.
type verdict uint8

const (
	fresh verdict = iota
	replayed
	stale // of an earlier incarnation, or older than the window
)

func (w *window) check(incarnation, counter uint64) verdict {
	switch {
	case incarnation < w.incarnation:
		return stale
	case incarnation > w.incarnation:
		*w = window{incarnation: incarnation}
	case w.top >= windowSize && counter <= w.top-windowSize: // a replay, or a restart with the same incarnation
		return stale
	}
	if counter > w.top {
		w.advance(counter)
	}
	word, bit := &w.seen[counter%windowSize/64], uint64(1)<<(counter%64)
	if *word&bit != 0 {
		return replayed
	}
	*word |= bit
	return fresh
}

func (w *window) advance(counter uint64) {
	if counter-w.top >= windowSize {
		w.seen = [windowSize / 64]uint64{}
	} else {
		for i := range counter - w.top {
			c := w.top + 1 + i
			w.seen[c%windowSize/64] &^= 1 << (c % 64)
		}
	}
	w.top = counter
}
