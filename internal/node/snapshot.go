package node

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing/fstest"

	"github.com/scloudstack/pharos/internal/config"
)

// snapshot has the files of a configuration, by absolute path. The configuration can be loaded
// from it after the files on disk changed.
type snapshot map[string][]byte

// takeSnapshot copies the files of a configuration as they were when it was loaded. Those on disk
// may have changed since.
func takeSnapshot(settings *config.Settings) (snapshot, error) {
	s := snapshot{}
	for i, name := range settings.Files {
		abs, err := filepath.Abs(name)
		if err != nil {
			return nil, fmt.Errorf("copy the configuration: %w", err)
		}
		s[abs] = settings.Texts[i]
	}
	return s, nil
}

// digest returns a hash of the file names and contents.
func (s snapshot) digest() string {
	h := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(s)) {
		fmt.Fprintf(h, "%q %d ", name, len(s[name]))
		h.Write(s[name])
	}
	return hex.EncodeToString(h.Sum(nil))
}

// fileSystem returns the files for config.Options.
func (s snapshot) fileSystem() fs.FS {
	files := fstest.MapFS{}
	for name, text := range s {
		files[strings.TrimPrefix(name, "/")] = &fstest.MapFile{Data: text}
	}
	return files
}
