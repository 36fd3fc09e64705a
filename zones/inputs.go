package zones

import (
	"crypto/sha256"
	"errors"
	"hash"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/safepath"
)

// inputs holds the hashes of the files that a zone was read from. Size and modification time do not
// reliably show whether a redeployed file has changed.
type inputs struct {
	file  string                       // the zone's main file
	sums  map[string][sha256.Size]byte // by file name
	mixed bool                         // a file changed while it was read, or was not read to its end
}

// hashingReader hashes all data that is read through it.
type hashingReader struct {
	r     io.Reader
	sum   hash.Hash
	ended bool // the reader has reached io.EOF
}

func (s *hashingReader) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	s.sum.Write(p[:n])
	s.ended = s.ended || err == io.EOF
	return n, err
}

func (in *inputs) begin(r io.Reader) *hashingReader { return &hashingReader{r: r, sum: sha256.New()} }

func (in *inputs) end(name string, s *hashingReader) {
	sum := [sha256.Size]byte(s.sum.Sum(nil))
	if before, twice := in.sums[name]; !s.ended || twice && before != sum {
		in.mixed = true
	}
	if in.sums == nil {
		in.sums = map[string][sha256.Size]byte{}
	}
	in.sums[name] = sum
}

// unchanged reports whether file and its included files still have the same content.
func (in *inputs) unchanged(file string, opt Options) bool {
	if in.mixed || in.file != file || len(in.sums) == 0 {
		return false
	}
	pace := newPacer(opt.Yield)
	for name, want := range in.sums {
		if sum, err := in.hash(name, pace); err != nil || sum != want {
			return false
		}
	}
	return true
}

func (in *inputs) hash(name string, pace *pacer) (sum [sha256.Size]byte, err error) {
	var f *os.File
	if name == in.file {
		f, err = openFile(name)
	} else {
		f, err = openBelow(filepath.Dir(in.file), name)
	}
	if err != nil {
		return sum, err
	}
	defer f.Close()
	h, chunk := sha256.New(), make([]byte, 8<<10) // 16 chunks, between two checks of the pacer, take about 100 µs
	for {
		n, err := f.Read(chunk)
		h.Write(chunk[:n])
		if errors.Is(err, io.EOF) {
			return [sha256.Size]byte(h.Sum(nil)), nil
		}
		if err != nil {
			return sum, err
		}
		pace.tick()
	}
}

var errOutside = errors.New("the file is outside the zone's folder")

// openBelow opens an included file, which must be in or below a folder once all symbolic links are
// followed. They are resolved first because os.Root rejects every absolute link.
func openBelow(dir, name string) (*os.File, error) {
	dir, err := realPath(dir)
	if err != nil {
		return nil, err
	}
	if name, err = realPath(name); err != nil {
		return nil, err
	}
	rel, err := filepath.Rel(dir, name)
	if err != nil || !filepath.IsLocal(rel) {
		return nil, errOutside
	}
	root, err := safepath.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	return regular(root.OpenFile(rel, os.O_RDONLY|syscall.O_NONBLOCK, 0))
}

func realPath(name string) (string, error) {
	f, err := safepath.Open(name, unix.O_PATH, 0)
	if err != nil {
		return "", err
	}
	defer f.Close()
	return safepath.RealPath(f), nil
}
