package database

import (
	"fmt"
	"strconv"
	"strings"
)

// WAL is a position in PostgreSQL's write-ahead log.
type WAL struct {
	Timeline uint32 // increases with each promotion
	LSN      uint64
}

// Covers implements Position. A server on an older timeline lacks everything that was written since
// the promotion, even if its LSN is higher.
func (p WAL) Covers(other Position) bool {
	o, is := other.(WAL)
	return is && o.Timeline <= p.Timeline && o.LSN <= p.LSN
}

// String returns the timeline and the LSN, such as "1:0/3000148".
func (p WAL) String() string {
	return fmt.Sprintf("%d:%s", p.Timeline, formatLSN(p.LSN))
}

// formatLSN returns PostgreSQL's format, such as "0/3000148".
func formatLSN(n uint64) string { return fmt.Sprintf("%X/%X", n>>32, uint32(n)) }

// parseLSN reads PostgreSQL's format, such as "0/3000148".
func parseLSN(text string) (uint64, error) {
	high, low, found := strings.Cut(text, "/")
	h, err := strconv.ParseUint(high, 16, 32)
	l, err2 := strconv.ParseUint(low, 16, 32)
	if !found || err != nil || err2 != nil {
		return 0, fmt.Errorf("found %q, expected an LSN such as 0/3000148", text)
	}
	return h<<32 | l, nil
}
