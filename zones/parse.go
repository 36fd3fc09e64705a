package zones

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

// Options control how a file is read.
type Options struct {
	// Yield, if not nil, is called after about each 200 µs of work, so that loading does not starve
	// the threads that answer queries: see Pause.
	Yield func()
	// Signed is true if the zone will be signed. The file may then have DNSKEY records, and its other
	// DNSSEC records except DS are ignored. Otherwise a signed file is rejected.
	Signed bool
	// Algorithm, if not 0, is that of the signing keys. The DNSKEY records at the apex must have it.
	Algorithm uint8
}

const (
	maxIncludeDepth = 7
	maxIncludes     = 10_000
	maxGenerated    = 1 << 20 // records made by all $GENERATE directives of a zone
)

// ParseFile reads and checks the master file of the zone origin. $INCLUDE may name files in and
// below the file's folder, but no symbolic links that lead out of it.
//
// The Problems returned with a Zone are warnings. An error has the type Problems, and lists all
// errors that were found.
func ParseFile(origin, path string, opt Options) (*Zone, policy.Problems, error) {
	return parseFile(origin, path, nil, opt)
}

// parseFile implements ParseFile. It records the files that it reads in the inputs, unless they
// are nil.
func parseFile(origin, path string, in *inputs, opt Options) (*Zone, policy.Problems, error) {
	f, err := openFile(path)
	if err != nil {
		return nil, nil, policy.Problems{{File: path, Text: fileError("the zone's file", err)}}
	}
	defer f.Close()
	return parse(origin, f, path, true, in, opt)
}

// openFile opens a zone's main file, which must be regular: a FIFO would block its reader.
func openFile(path string) (*os.File, error) {
	return regular(safepath.Open(path, os.O_RDONLY|syscall.O_NONBLOCK, 0))
}

// regular closes and rejects files that are not regular.
func regular(f *os.File, err error) (*os.File, error) {
	if err != nil {
		return nil, err
	}
	if st, err := f.Stat(); err != nil || !st.Mode().IsRegular() {
		f.Close()
		return nil, errors.Join(err, errIrregular)
	}
	return f, nil
}

var errIrregular = errors.New("expected a regular file")

// Parse reads a zone from r; filename is for messages. There is no folder, so
// $INCLUDE is refused.
func Parse(origin string, r io.Reader, filename string, opt Options) (*Zone, policy.Problems, error) {
	return parse(origin, r, filename, false, nil, opt)
}

func parse(origin string, r io.Reader, filename string, includes bool, in *inputs, opt Options) (*Zone, policy.Problems, error) {
	apex, err := NameToWire(origin)
	if err != nil {
		return nil, nil, policy.Problems{{File: filename, Text: "the zone's name: " + err.Error()}}
	}
	p := &parser{
		includes: includes, dir: filepath.Dir(filename), inputs: in,
		b: newBuilder(apex, newPacer(opt.Yield)), generate: maxGenerated,
	}
	p.b.signed, p.b.algorithm = opt.Signed, opt.Algorithm
	return p.run(r, filename)
}

func fileError(what string, err error) string {
	if pe, ok := errors.AsType[*os.PathError](err); ok {
		err = pe.Err
	}
	return fmt.Sprintf("%s can't be read: %v", what, err)
}

// parser reads the files of one zone into its builder.
type parser struct {
	includes bool    // $INCLUDE is possible
	dir      string  // the zone's folder
	inputs   *inputs // records the files that are read; may be nil
	b        *builder
	generate int    // number of records that $GENERATE may still make
	ttl      uint32 // of the last $TTL directive in any file; noTTL if there was none
	cut      bool   // as in Zone
}

// run reads the zone's file and all that it includes, and builds the zone.
func (p *parser) run(r io.Reader, filename string) (*Zone, policy.Problems, error) {
	defer p.b.release()
	p.ttl = noTTL
	p.file(r, filename, NameText(p.b.apex), noTTL, 0)
	z := p.b.build()
	if z == nil {
		return nil, nil, p.b.report.problems(p.b.report.errors)
	}
	z.cut = p.cut
	return z, p.b.report.problems(p.b.report.warnings), nil
}

// buffer holds the temporary data for reading a file.
type buffer struct {
	in   *bufio.Reader
	text []byte // an entry
	wire []byte // a record
}

// buffers is shared, so that thousands of small zones do not allocate 128 KiB each.
var buffers = sync.Pool{New: func() any {
	return &buffer{in: bufio.NewReaderSize(nil, 64<<10), wire: make([]byte, 1<<16+512)}
}}

// file reads a zone file.
func (p *parser) file(r io.Reader, name, origin string, ttl uint32, depth int) {
	buf := buffers.Get().(*buffer)
	defer buffers.Put(buf)
	if p.inputs != nil {
		sum := p.inputs.begin(r)
		r = sum
		defer func() { p.inputs.end(name, sum) }()
	}
	buf.in.Reset(r)
	s := &source{
		p: p, name: name, depth: depth, origin: origin,
		file: p.b.report.addFile(name),
		in:   entries{r: buf.in, text: buf.text},
		rr:   newRecordParser(origin, ttl, buf.wire),
	}
	defer func() { buf.text = s.in.text }()
	for !p.b.report.full() {
		e, err := s.in.next()
		s.line = e.line
		switch err {
		case nil:
			s.entry(e)
		case io.EOF:
			if s.in.cut {
				p.cut = true
				s.warnf("the last line does not end with a newline: is the file cut off?")
			}
			return
		case errOpenQuote, errCloses, errEscape, errLeadParen:
			s.errorf("%v", err)
		case errLongEntry, errOpenParen, errBOM:
			s.errorf("%v", err)
			return
		default:
			s.errorf("%s", fileError("the file", err))
			return
		}
		p.b.pace.tick()
	}
}

// source is a file that is being read.
type source struct {
	p      *parser
	name   string
	depth  int // of $INCLUDE
	file   uint16
	line   int // of the present entry
	in     entries
	origin string
	rr     *recordParser
	warned struct{ cr, noTTL, inherited, otherTTL bool } // warnings that are given once per file
}

func (s *source) errorf(format string, args ...any) {
	s.p.b.report.errorf(place{s.file, uint32(s.line)}, format, args...)
}

func (s *source) warnf(format string, args ...any) {
	s.p.b.report.warnf(place{s.file, uint32(s.line)}, format, args...)
}

// entry parses an entry, and warns of syntax that some servers can't read.
func (s *source) entry(e entry) {
	if e.text[0] == '$' {
		s.directive(e.text)
	} else {
		s.record(e)
	}
	switch l := e.syntax; {
	case l.cr && !s.warned.cr:
		s.warned.cr = true
		s.warnf("lines end with a carriage return, which Knot does not read")
	case l.nested:
		s.warnf("parentheses inside parentheses, which Knot and NSD do not read")
	case l.glued:
		s.warnf("a quoted string without a blank before or after it, which Knot does not read")
	case l.unprintable:
		s.warnf("octets that are not printable ASCII, which Knot does not read: \\DDD writes them")
	}
}

// record parses a record and adds it to the zone.
func (s *source) record(e entry) {
	if isBlank(e.text[0]) && s.rr.owner == "" {
		s.warnf("a record without an owner name before any other: taken for %s", s.origin)
		s.rr.setOwner(s.origin)
	}
	rec, err := s.rr.parse(e)
	if err != nil {
		s.p.b.report.errorf(place{s.file, uint32(s.line + err.line)}, "%s", err.text)
		return
	}
	switch {
	case s.rr.ttl != s.p.ttl && !s.rr.ownTTL:
		if !s.warned.otherTTL {
			s.warned.otherTTL = true
			s.warnf("a record without a TTL after an included file with $TTL %d, which does not apply here, unlike in named: "+
				"repeat $TTL after the $INCLUDE", s.p.ttl)
		}
	case rec.ttl == noTTL && !s.warned.noTTL:
		s.warned.noTTL = true
		s.warnf("a record without a TTL, and no $TTL before it: it has the SOA record's MINIMUM")
	case s.rr.inherited && !s.warned.inherited:
		s.warned.inherited = true
		s.warnf("a record without a TTL, and no $TTL before it: it has that of the record before (RFC 1035 §5.1)")
	}
	if rec.warning != "" {
		s.warnf("%s", rec.warning)
	}
	s.p.b.add(rec, place{s.file, uint32(s.line)})
}

// directive executes a line that begins with a dollar sign (RFC 1035 §5.1, RFC 2308 §4).
func (s *source) directive(text []byte) {
	args := fields(text)
	switch word, args := strings.ToUpper(args[0]), args[1:]; word {
	case "$ORIGIN":
		s.originDirective(args)
	case "$TTL":
		s.ttlDirective(args)
	case "$INCLUDE":
		s.include(args)
	case "$GENERATE":
		s.generate(args)
	default:
		s.errorf("unknown directive %s: expected $ORIGIN, $TTL, $INCLUDE or $GENERATE", word)
	}
}

func (s *source) originDirective(args []string) {
	if len(args) != 1 {
		s.errorf("$ORIGIN with %d arguments: expected one domain name", len(args))
		return
	}
	name, ok := absoluteName(args[0], s.origin)
	if !ok {
		s.errorf("$ORIGIN %q: expected a domain name", args[0])
		return
	}
	if name != args[0] && args[0] != "@" {
		s.warnf("$ORIGIN %q is relative, which Knot and NSD do not read", args[0])
	}
	s.origin = name
	s.rr.setOrigin(name)
}

func (s *source) ttlDirective(args []string) {
	if len(args) != 1 {
		s.errorf("$TTL with %d arguments: expected one TTL", len(args))
		return
	}
	ttl, like := readTTL([]byte(args[0]))
	switch {
	case !like || ttl > math.MaxUint32:
		s.errorf("$TTL %q: expected seconds, or numbers with the units w, d, h, m, s, at most %d", args[0], maxTTL)
		return
	case ttl > maxTTL:
		s.warnf("$TTL %d is above %d: it counts as 0 (RFC 2181 §8)", ttl, maxTTL)
		ttl = 0
	}
	s.rr.setTTL(uint32(ttl))
	s.p.ttl = uint32(ttl)
}

// include reads another file, with an optional origin. The included file does not change the
// origin, the owner or the default TTL of s.
func (s *source) include(args []string) {
	if len(args) != 1 && len(args) != 2 {
		s.errorf("$INCLUDE with %d arguments: expected a file name, and perhaps an origin", len(args))
		return
	}
	if s.depth >= maxIncludeDepth {
		s.errorf("$INCLUDE nested more than %d deep", maxIncludeDepth)
		return
	}
	if len(s.p.b.report.files) > maxIncludes {
		s.errorf("more than %d $INCLUDE directives in the zone", maxIncludes)
		return
	}
	if !s.p.includes {
		s.errorf("$INCLUDE is not possible here: the zone is not read from a file")
		return
	}
	origin := s.origin
	if len(args) == 2 {
		name, ok := absoluteName(args[1], s.origin)
		if !ok {
			s.errorf("$INCLUDE with the origin %q: expected a domain name", args[1])
			return
		}
		origin = name
	}
	name := filepath.Clean(args[0])
	if !filepath.IsAbs(name) {
		name = filepath.Join(filepath.Dir(s.name), name)
	}
	f, err := openBelow(s.p.dir, name)
	switch {
	case errors.Is(err, errOutside):
		s.errorf("$INCLUDE %q: expected a file in or below the zone's folder %s", args[0], s.p.dir)
		return
	case err != nil:
		s.errorf("$INCLUDE %q: %s", args[0], fileError("the file", err))
		return
	}
	defer f.Close()
	s.p.file(f, name, origin, s.rr.ttl, s.depth+1)
}
