package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/safeguard/safepath"
	"github.com/scloudstack/pharos/store/exclude"
)

// ErrEmpty is the error of a source without files, such as a file system that is not mounted.
var ErrEmpty = errors.New("source is empty")

// Source is a file, a directory, a block device, the output of a program or a machine.
type Source struct {
	// These are stored with the base backup of a database: see Point.
	Method, Version, Server, Inexact, ServerNeeds string
	Transactions                                  uint64
	Tables                                        int64
	TableKeys                                     string
	// Replaces reports whether another server has taken the place of that of the latest good base backup. It may be nil.
	Replaces func(History) bool

	path string // of an output: its name in the recovery point
	info fs.FileInfo
	size int64 // of a file or device
	// AcceptEmpty makes a recovery point without files. Otherwise that is an error.
	AcceptEmpty bool
	// Time dates the recovery point of a snapshot that was made before reading begins. Zero: the beginning of reading.
	Time time.Time
	// MaxChange is the share of the latest good recovery point that may change or vanish. With more, the new recovery
	// point is suspect. nil accepts any change.
	MaxChange *float64
	// Exclude has the entries of a directory that are left out.
	Exclude exclude.Patterns
	// Excluded is that of Point.
	Excluded []string
	// Overlap returns Point.Overlap when all files are read. It may be nil.
	Overlap func(context.Context) string
	// CopiedTo and LagUnknown are those of Point.
	CopiedTo   time.Time
	LagUnknown bool
	// Log returns the values for Point, after Finish. It may be nil.
	Log func() (endPosition string, _ LogNote)
	// Finish is called when the data is stored: after an error, there is no recovery point. It may be nil.
	Finish func(context.Context) error

	output   io.ReadCloser
	position string
	machine  *Machine
}

// Output returns the output of a program as a source. Its reader must return another error than io.EOF if the program
// fails: otherwise the truncated output is a complete recovery point. The position in a log is stored with it. See
// Source.Finish for the last argument.
func Output(name string, output io.ReadCloser, position string, finish func(context.Context) error) Source {
	return Source{path: name, output: output, position: position, Finish: finish}
}

// OpenSource returns an error if the source cannot be read, or ErrEmpty.
func OpenSource(path string) (Source, error) {
	s := Source{}
	f, err := safepath.Open(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a pipe would block
	if err != nil {
		return s, fmt.Errorf("source is unreadable: %w", err)
	}
	defer func() { _ = f.Close() }()
	s.path = safepath.RealPath(f)
	s.info, err = f.Stat()
	if err != nil {
		return s, fmt.Errorf("source is unreadable: %w", err)
	}
	if s.info.IsDir() {
		if _, err = f.Readdirnames(1); errors.Is(err, io.EOF) {
			err = ErrEmpty
		}
		return s, err
	}
	if t := s.info.Mode().Type(); t != 0 && t != fs.ModeDevice {
		return s, fmt.Errorf("source %s: expected a file, a directory or a block device", path)
	}
	s.size, err = f.Seek(0, io.SeekEnd)
	if err == nil && s.size == 0 {
		err = ErrEmpty
	}
	return s, err
}
