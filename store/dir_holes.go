package store

import (
	"bytes"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// leastHole is the usual block size of file systems. Fewer zeros save no space.
const leastHole = 4096

// copySparse writes a body to a file at an offset, with holes for long runs of zeros. It returns the number of bytes.
func copySparse(f *os.File, offset int64, body io.Reader) (int64, error) {
	w := &sparseWriter{file: f, offset: offset}
	n, err := io.Copy(w, body)
	if err == nil && w.inHole { // a hole does not extend the file, and truncating it could cut off other parts
		_, err = f.WriteAt([]byte{0}, w.offset-1)
	}
	return n, err
}

type sparseWriter struct {
	file   *os.File
	offset int64
	inHole bool // the last write has left a hole
}

func (w *sparseWriter) Write(p []byte) (n int, err error) {
	zeros := len(p) >= leastHole && p[0] == 0 && bytes.Count(p, []byte{0}) == len(p)
	w.inHole = zeros && w.punchHole(len(p))
	n = len(p)
	if !w.inHole {
		n, err = w.file.WriteAt(p, w.offset)
	}
	w.offset += int64(n)
	return n, err
}

// punchHole reports whether the next bytes are a hole now. To skip them is not enough: a part can be sent again with
// another content.
func (w *sparseWriter) punchHole(size int) bool {
	return unix.Fallocate(int(w.file.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, w.offset, int64(size)) == nil
}
