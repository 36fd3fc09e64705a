package cluster

import (
	"fmt"

	"github.com/scloudstack/pharos/policy"
)

// A leaf is an entry as it is signed, stored and sent. Integers are big endian. A string is its
// length (uvarint) and its octets. A stamp is wall (8), logical (4), node (string). A time is
// seconds since 1970 (8) and nanoseconds (4).
//
//	head, the same in every format:
//	  format (1) · merge rule (1) · rank (uvarint) · kind · key · stamp
//	format 1:
//	  flags (1) · author · reason · expires, if flagged · ends, if flagged · replaces, if flagged ·
//	  break-glass rules (count, strings) · value (string)
//
// A later format keeps the head, so that older nodes can still merge, store and forward the entry.
// It needs a new kind: a kind never changes its format or its merge rule.
const leafFormat = 1

const (
	flagDeleted = 1 << iota
	flagExpires
	flagEnds
	flagReplaces
	flagsKnown = 1<<iota - 1
)

// encodeLeaf encodes an entry. Its error names the field that exceeds its limit.
func encodeLeaf(e policy.Entry) ([]byte, error) {
	if err := checkLimits(e); err != nil {
		return nil, err
	}
	b := make([]byte, 0, 96+len(e.Key)+len(e.Reason)+len(e.Value))
	b = append(b, leafFormat, uint8(e.Kind.Info().Merge))
	b = putUvarint(b, e.Rank)
	b = putBytes(b, e.Kind)
	b = putBytes(b, e.Key)
	b = putStamp(b, e.Stamp)
	b = append(b, leafFlags(e))
	b = putBytes(b, e.Author)
	b = putBytes(b, e.Reason)
	if !e.Expires.IsZero() {
		b = putTime(b, e.Expires)
	}
	if e.Ends != (policy.Stamp{}) {
		b = putStamp(b, e.Ends)
	}
	if e.Replaces != (policy.Stamp{}) {
		b = putStamp(b, e.Replaces)
	}
	b = putUvarint(b, uint64(len(e.BreakGlass)))
	for _, rule := range e.BreakGlass {
		b = putBytes(b, rule)
	}
	return putBytes(b, e.Value), nil
}

func leafFlags(e policy.Entry) (f uint8) {
	if e.Deleted {
		f |= flagDeleted
	}
	if !e.Expires.IsZero() {
		f |= flagExpires
	}
	if e.Ends != (policy.Stamp{}) {
		f |= flagEnds
	}
	if e.Replaces != (policy.Stamp{}) {
		f |= flagReplaces
	}
	return f
}

func checkLimits(e policy.Entry) error {
	for _, f := range []struct {
		what      string
		len, most int
	}{
		{"kind", len(e.Kind), maxKind},
		{"key", len(e.Key), maxKey},
		{"stamp's node", len(e.Stamp.Node), maxNode},
		{"author", len(e.Author), maxAuthor},
		{"reason", len(e.Reason), maxReason},
		{"ended stamp's node", len(e.Ends.Node), maxNode},
		{"stamp given over", len(e.Replaces.Node), maxNode},
		{"break-glass rules", len(e.BreakGlass), maxBreakGlass},
		{"value", len(e.Value), maxValue},
	} {
		if f.len > f.most {
			return fmt.Errorf("entry %s %.80q: %s: %d long, at most %d expected", e.Kind, e.Key, f.what, f.len, f.most)
		}
	}
	if !validYear(e.Stamp.Time()) || !validYear(e.Expires.UTC()) {
		return fmt.Errorf("entry %s %.80q: stamped %d ms since 1970, expires %s: the years 1 to 9999 expected", e.Kind, e.Key, e.Stamp.Wall, e.Expires)
	}
	for _, rule := range e.BreakGlass {
		if len(rule) > maxRule {
			return fmt.Errorf("entry %s %.80q: break-glass rule: %d octets, at most %d expected", e.Kind, e.Key, len(rule), maxRule)
		}
	}
	return nil
}

// decodeLeaf decodes a leaf. For a later format it decodes only the head, and later is true. The
// entry's value aliases b.
func decodeLeaf(b []byte) (e policy.Entry, rule policy.Merge, later bool, err error) {
	r := reader{b: b}
	format := r.u8("entry format")
	rule = policy.Merge(r.u8("merge rule"))
	e.Rank = r.uvarint(1<<64-1, "rank")
	e.Kind = policy.Kind(r.str(maxKind, "kind"))
	e.Key = r.str(maxKey, "key")
	e.Stamp = r.stamp("stamp")
	if r.err != nil {
		return e, rule, false, r.err
	}
	if format == 0 {
		return e, rule, false, fmt.Errorf("entry format 0: %d or later expected", leafFormat)
	}
	if format > leafFormat {
		return e, rule, true, nil
	}
	decodeRest(&r, &e)
	return e, rule, false, r.end("entry")
}

func decodeRest(r *reader, e *policy.Entry) {
	flags := r.u8("flags")
	if flags&^flagsKnown != 0 {
		r.fail("entry flags %#x: unknown to format %d", flags, leafFormat)
	}
	e.Deleted = flags&flagDeleted != 0
	e.Author = r.str(maxAuthor, "author")
	e.Reason = r.str(maxReason, "reason")
	if flags&flagExpires != 0 {
		e.Expires = r.time("expires")
	}
	if flags&flagEnds != 0 {
		e.Ends = r.stamp("ended stamp")
	}
	if flags&flagReplaces != 0 {
		e.Replaces = r.stamp("stamp given over")
	}
	for n := r.count(maxBreakGlass, 1, "break-glass rules"); n > 0; n-- {
		e.BreakGlass = append(e.BreakGlass, r.str(maxRule, "break-glass rule"))
	}
	if v := r.bytes(maxValue, "value"); len(v) > 0 {
		e.Value = v
	}
}
