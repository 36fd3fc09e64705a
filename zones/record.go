package zones

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/miekg/dns"
)

// record is a resource record. Its slices are valid until the next record is parsed.
type record struct {
	owner   []byte // canonical wire form
	typ     uint16
	ttl     uint32 // noTTL if the file has none
	rdata   []byte // canonical wire form
	warning string // warning; empty if there is none
}

// noTTL marks a record without a TTL in a file without a default. Valid TTLs end at maxTTL.
const noTTL = 1<<32 - 1

// recordParser turns entries into records with miekg's parser, which reads them from feed. That
// parser can't continue after an error, so the next entry gets a new parser with the same owner,
// origin and default TTL.
type recordParser struct {
	zp           *dns.ZoneParser
	feed         feed
	origin       string
	ttl          uint32 // of $TTL; noTTL if there is none
	owner        string // of the last record; "" before the first
	last         uint32 // the last explicit TTL of a record; noTTL if there is none
	needsRestart bool
	lead         []byte // directives to be read before the next entry
	buf          []byte // a record in wire form
	flat         []byte // the entry without line breaks

	ownTTL    bool // the last record had an explicit TTL
	inherited bool // the last record inherited the TTL of an earlier record
}

// newRecordParser returns a parser. buf must have room for the largest record.
func newRecordParser(origin string, ttl uint32, buf []byte) *recordParser {
	return &recordParser{origin: origin, ttl: ttl, last: noTTL, needsRestart: true, buf: buf}
}

func (p *recordParser) setOrigin(name string) {
	p.origin = name
	p.lead = fmt.Appendf(p.lead, "$ORIGIN %s\n", name)
}

func (p *recordParser) setTTL(ttl uint32) {
	p.ttl = ttl
	p.lead = fmt.Appendf(p.lead, "$TTL %d\n", ttl)
}

func (p *recordParser) setOwner(name string) {
	p.owner = name
	p.needsRestart = true
}

// feed is the input of miekg's parser: lead, then the entry.
type feed struct {
	lead, text []byte
	ended      bool // the parser has read past the entry
}

func (f *feed) ReadByte() (c byte, err error) {
	switch {
	case len(f.lead) > 0:
		c, f.lead = f.lead[0], f.lead[1:]
	case len(f.text) > 0:
		c, f.text = f.text[0], f.text[1:]
	default:
		f.ended = true
		return 0, io.EOF
	}
	return c, nil
}

// Read is never called: the parser prefers ReadByte.
func (f *feed) Read([]byte) (int, error) { return 0, io.ErrUnexpectedEOF }

// entryError is an error in an entry. line counts from 0 at the entry's first line.
type entryError struct {
	line int
	text string
}

// parse parses the record of an entry.
func (p *recordParser) parse(e entry) (record, *entryError) {
	text := e.text
	if e.syntax.grouped {
		p.flat = flatten(p.flat[:0], text)
		text = p.flat
	}
	h := readHead(text)
	if err := h.check(text); err != nil {
		return record{}, err
	}
	p.ownTTL = h.hasTTL
	p.inherited = !h.hasTTL && p.ttl == noTTL && p.last != noTTL
	if p.needsRestart {
		p.restart(text)
	}
	var warning string
	if h.typ != 0 && !isAddress(h.typ) {
		normalized, what, err := normalize(h.typ, text[h.end:])
		if err != nil {
			return record{}, &entryError{text: fmt.Sprintf("%s record: %v", typeText(h.typ), err)}
		}
		if warning = what; normalized != "" {
			text = append(text[:h.end:h.end], normalized...)
		}
	}
	p.feed = feed{lead: p.lead, text: text}
	rr, ok := p.zp.Next()
	p.lead = p.lead[:0]
	if !ok {
		p.needsRestart = true
		if err := p.zp.Err(); err != nil {
			return record{}, rewriteParseError(err, e.text, h.typ)
		}
		return record{}, &entryError{text: "expected a record: NAME [TTL] [CLASS] TYPE DATA"}
	}
	p.owner = rr.Header().Name
	p.needsRestart = p.feed.ended // some types' parsers look beyond the newline
	if len(p.feed.text) > 0 {
		p.needsRestart = true
		return record{}, &entryError{text: "expected one record on a line"}
	}
	rec, err := p.pack(rr, text)
	if err != nil {
		return record{}, &entryError{text: fmt.Sprintf("%s record of %s: %v", typeText(rr.Header().Rrtype), p.owner, err)}
	}
	switch {
	case !h.hasTTL && p.ttl == noTTL:
		rec.ttl = p.last
	case rec.ttl > maxTTL:
		warning = fmt.Sprintf("TTL %d is above %d: it counts as 0 (RFC 2181 §8)", rec.ttl, maxTTL)
		rec.ttl = 0
	}
	if h.hasTTL {
		p.last = rec.ttl
	}
	rec.warning = cmp.Or(warning, rec.warning)
	return rec, nil
}

// check returns an error for an invalid head that miekg's parser would accept.
func (h head) check(text []byte) *entryError {
	switch {
	case h.bad != "":
		return &entryError{text: fmt.Sprintf("found %s: expected a TTL of at most %d, a class or a record type", describe(h.bad), maxTTL)}
	case h.alone:
		return &entryError{text: fmt.Sprintf("found %s alone: expected NAME [TTL] [CLASS] TYPE DATA", describe(string(bytes.TrimSpace(text))))}
	case h.typ == 0: // miekg's parser reports the unknown type
		return nil
	case isMeta(h.typ):
		return &entryError{text: typeText(h.typ) + " record: expected a type that a zone can hold"}
	case h.typ != dns.TypeAPL && !hasData(text[h.end:]): // the parser would make it a dynamic update
		return &entryError{text: fmt.Sprintf("%s record without data: expected %s", typeText(h.typ), rdataForm(h.typ))}
	}
	return nil
}

// hasData reports whether text has more than blanks and a comment.
func hasData(text []byte) bool {
	text = bytes.TrimLeft(text, " \t\r\n")
	return len(text) > 0 && text[0] != ';'
}

// restart replaces miekg's parser, and restores its origin, default TTL and owner.
func (p *recordParser) restart(text []byte) {
	p.needsRestart = false
	p.zp = dns.NewZoneParser(&p.feed, p.origin, "")
	p.zp.SetDefaultTTL(noTTL)
	p.lead = p.lead[:0]
	if p.ttl != noTTL {
		p.setTTL(p.ttl)
	}
	if isBlank(text[0]) {
		p.lead = append(p.lead, p.owner...)
	}
}

// pack turns a record into canonical wire form. text is its entry.
func (p *recordParser) pack(rr dns.RR, text []byte) (record, error) {
	h := rr.Header()
	switch {
	case h.Class != dns.ClassINET:
		return record{}, fmt.Errorf("class %s: expected IN", dns.Class(h.Class))
	case isMeta(h.Rrtype):
		return record{}, errors.New("expected a type that a zone can hold")
	}
	n, err := dns.PackRR(rr, p.buf, 0, nil, false)
	if err != nil {
		return record{}, fmt.Errorf("data that can't be encoded (%s): expected %s",
			strings.TrimPrefix(err.Error(), "dns: "), rdataForm(h.Rrtype))
	}
	end := 0
	for p.buf[end] != 0 {
		end += 1 + int(p.buf[end])
	}
	end++
	rec := record{owner: p.buf[:end:end], typ: h.Rrtype, ttl: h.Ttl, rdata: p.buf[end+10 : n : n]}
	if err := checkLength(rec, text); err != nil {
		return record{}, err
	}
	if len(rec.owner) > maxName {
		return record{}, fmt.Errorf("the owner's name has %d octets: expected at most %d", len(rec.owner), maxName)
	}
	if err := p.checkWire(rec, n); err != nil {
		return record{}, fmt.Errorf("data that can't be encoded (%s): expected %s",
			strings.TrimPrefix(err.Error(), "dns: "), rdataForm(h.Rrtype))
	}
	if len(rec.rdata) > maxName && rec.typ == dns.TypeTXT && countStrings(rec.rdata) > countData(fields(text)) {
		rec.warning = "a string longer than 255 octets is split, which named and NSD refuse"
	}
	if rec.typ == dns.TypeSVCB || rec.typ == dns.TypeHTTPS {
		rec.warning, err = checkSvcParams(rec.rdata)
		if err != nil {
			return record{}, err
		}
	}
	lower(rec.owner)
	canonicalRdata(rec.typ, rec.rdata)
	return rec, nil
}

// checkWire requires that the record of n octets in p.buf survives unpacking and packing.
// dns.PackRR accepts names that are too long, and wrong lengths in the data of some types.
func (p *recordParser) checkWire(rec record, n int) error {
	simple := plain[rec.typ] || isAddress(rec.typ) || rec.typ == dns.TypeTXT
	if simple && len(rec.rdata) <= maxName {
		return nil // too short to contain an overlong name
	}
	rr, end, err := dns.UnpackRR(p.buf[:n], 0)
	if err != nil {
		return err
	}
	again := make([]byte, n+maxName)
	m, err := dns.PackRR(rr, again, 0, nil, false)
	if err != nil {
		return err
	}
	if end != n || !bytes.Equal(again[:m], p.buf[:n]) {
		return errors.New("it is read back as something else")
	}
	return nil
}

// checkLength compares the length of the rdata with the length in RFC 3597 §5 notation, because
// miekg's parser ignores surplus data of known types.
func checkLength(rec record, text []byte) error {
	said := -1
	if bytes.Contains(text, []byte(`\#`)) {
		words := fields(text)
		for i, w := range words[:len(words)-1] {
			if w == `\#` {
				said, _ = strconv.Atoi(words[i+1])
				break
			}
		}
	}
	_, known := dns.TypeToRR[rec.typ]
	needsData := known && rec.typ != dns.TypeAPL && rec.typ != dns.TypeNULL
	switch {
	case said >= 0 && said != len(rec.rdata):
		return fmt.Errorf(`\# with %d octets, of which %d were understood: expected %s`, said, len(rec.rdata), rdataForm(rec.typ))
	case len(rec.rdata) == 0 && needsData:
		return fmt.Errorf("no data: expected %s", rdataForm(rec.typ))
	}
	return nil
}

// countStrings counts the character strings of a TXT record.
func countStrings(rdata []byte) (n int) {
	for ; len(rdata) > 0; n++ {
		rdata = rdata[min(1+int(rdata[0]), len(rdata)):]
	}
	return n
}

// countData counts the words after TXT.
func countData(words []string) int {
	for i, w := range words {
		if i > 0 && strings.EqualFold(w, "TXT") || strings.EqualFold(w, "TYPE16") {
			return len(words) - i - 1
		}
	}
	return len(words)
}

// isMeta reports whether a type is reserved, a meta type or a query type (RFC 6895 §3.1).
func isMeta(typ uint16) bool {
	inMetaRange := 128 <= typ && typ <= 255
	return typ == 0 || typ == dns.TypeOPT || inMetaRange
}

func typeText(typ uint16) string {
	if typ == 0 {
		return "TYPE0"
	}
	return dns.Type(typ).String()
}

// rewriteParseError rewrites an error of miekg's parser, which has the form
//
//	dns: MESSAGE: "TOKEN" at line: LINE:COLUMN
//
// as "found X: expected Y". typ is the record's type, or 0 if it is unknown.
func rewriteParseError(err error, text []byte, typ uint16) *entryError {
	e := &entryError{}
	msg, _, _ := strings.CutLast(strings.TrimPrefix(err.Error(), "dns: "), " at line: ")
	what, found := msg, ""
	if i := strings.Index(msg, `: "`); i >= 0 {
		if token, err := strconv.Unquote(msg[i+2:]); err == nil {
			what, found = msg[:i], token
		}
	}
	e.line = lineOf(found, text)
	if isClass([]byte(found)) {
		e.text = fmt.Sprintf("found the end of the line after %s: expected a record type", found)
		return e
	}
	found = describe(found)
	switch {
	case what == "unknown RR type", strings.Contains(what, "expecting RR type"):
		e.text = fmt.Sprintf("found %s: expected a record type (A, MX, TYPE65280 ...)", found)
	case what == "not a TTL":
		e.text = fmt.Sprintf("found %s: expected a TTL, a class or a record type", found)
	case what == "bad owner name":
		e.text = fmt.Sprintf("found %s: expected a domain name", found)
	case what == "garbage after rdata":
		e.text = fmt.Sprintf("found %s after the record's data: expected the end of the line", found)
	case typ == 0 || strings.HasPrefix(what, "no blank"):
		e.text = fmt.Sprintf("found %s: expected NAME [TTL] [CLASS] TYPE DATA", found)
	case strings.Contains(what, "dns: "): // RFC 3597 notation of a known type
		e.text = fmt.Sprintf("%s record in RFC 3597 notation that is not its data: expected %s", typeText(typ), rdataForm(typ))
	default:
		e.text = fmt.Sprintf("%s record with %s: expected %s", typeText(typ), found, rdataForm(typ))
	}
	return e
}

// lineOf returns the line of a word, counted from 0 at the entry's first line.
func lineOf(word string, text []byte) int {
	if i := bytes.Index(text, []byte(word)); i > 0 && strings.TrimSpace(word) != "" {
		return bytes.Count(text[:i], []byte{'\n'})
	}
	return 0
}

// describe returns a token as error messages show it.
func describe(token string) string {
	switch token {
	case "", "\n":
		return "the end of the line"
	case " ":
		return "a blank"
	}
	if len(token) > 80 {
		token = token[:80] + "..."
	}
	return strconv.Quote(token)
}
