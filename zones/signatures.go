package zones

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/scloudstack/pharos/safeguard/atomicfile"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// signatureID is the start of the SHA-256 of a signed message and its key. The message includes the
// records and the time of validity, so a signature with the same ID is the right one.
type signatureID [16]byte

// stored is a signature in the data of a chain.
type stored struct {
	id signatureID
	at uint32
}

// Signatures are signatures that Sign need not compute again.
type Signatures map[signatureID]*[signatureSize]byte

// get returns a signature, or nil.
func (s Signatures) get(id signatureID) []byte {
	if signature := s[id]; signature != nil {
		return signature[:]
	}
	return nil
}

// A file ZONE.signatures beside the versions of a zone has the line signaturesHead, then the ID and
// the value of each signature, then the CRC-32 of all that. It only saves time: a missing, damaged or
// outdated file changes no answer.
const (
	signaturesHead   = "pharos signatures 1\n"
	signaturesSuffix = ".signatures"
	savedSize        = len(signatureID{}) + signatureSize
	maxSignatureFile = 1<<31 - 1
)

func (s store) signaturesPath(zone string) string {
	return filepath.Join(s.dir, fileName(zone)+signaturesSuffix)
}

// Sign returns z.Sign with the signatures of previous, the zone that is served now. If that is nil or
// unsigned, it uses the saved signatures. It pauses like Load.
func (k *Keeper) Sign(z *Zone, signer *Signer, previous *Zone) *Zone {
	var opt Options
	if k.current() != nil {
		opt.Yield = k.Yield
	}
	pace := newPacer(opt.Yield)
	if previous.Signer() != nil {
		return z.Sign(signer, previous.chain.signatures(pace), opt)
	}
	saved, _ := bounded.ReadFile(k.store.signaturesPath(z.name), maxSignatureFile) // see signaturesHead
	return z.Sign(signer, decodeSignatures(saved, pace), opt)
}

func (c *chain) signatures(pace *pacer) Signatures {
	all := make(Signatures, len(c.stored))
	for _, s := range c.stored {
		all[s.id] = (*[signatureSize]byte)(c.data[s.at:])
		pace.tick()
	}
	return all
}

// decodeSignatures returns the signatures of a file, or nil if it is damaged.
func decodeSignatures(file []byte, pace *pacer) Signatures {
	end := len(file) - crc32.Size
	if end < len(signaturesHead) || string(file[:len(signaturesHead)]) != signaturesHead ||
		crc32.ChecksumIEEE(file[:end]) != binary.BigEndian.Uint32(file[end:]) {
		return nil
	}
	all := make(Signatures, end/savedSize)
	for d := file[len(signaturesHead):end]; len(d) >= savedSize; d = d[savedSize:] {
		all[signatureID(d)] = (*[signatureSize]byte)(d[len(signatureID{}):])
		pace.tick()
	}
	return all
}

// encode writes the file of the signatures.
func (c *chain) encode(w io.Writer, pace *pacer) error {
	sum := crc32.NewIEEE()
	out := bufio.NewWriterSize(io.MultiWriter(w, sum), 64<<10) // Flush returns the first error
	out.WriteString(signaturesHead)
	for i := range c.stored {
		s := &c.stored[i]
		out.Write(s.id[:])
		out.Write(c.data[s.at:][:signatureSize])
		pace.tick()
	}
	if err := out.Flush(); err != nil {
		return err
	}
	_, err := w.Write(sum.Sum(nil))
	return err
}

// SaveSignatures writes the signatures of the signed zones among served, unless it has written them
// before, and removes those of other zones. It keeps those of the zones in failed, which are not
// served now, for example because a key is missing. After an error, the next call tries again.
func (k *Keeper) SaveSignatures(served []*Zone, failed ...string) error {
	k.saving.Lock()
	defer k.saving.Unlock()
	saved := map[string]*chain{}
	for _, name := range failed {
		saved[k.store.signaturesPath(name)] = nil
	}
	var errs []error
	for _, z := range served {
		if z.chain == nil {
			continue
		}
		path := k.store.signaturesPath(z.name)
		saved[path] = z.chain
		if k.savedChains[path] == z.chain {
			continue
		}
		if err := writeSignatures(path, z.chain); err != nil {
			saved[path], errs = nil, append(errs, fmt.Errorf("save the signatures of %s: %w", z.name, err))
		}
	}
	k.savedChains = saved
	entries, err := os.ReadDir(k.store.dir)
	if !errors.Is(err, fs.ErrNotExist) {
		errs = append(errs, err)
	}
	for _, e := range entries {
		path := filepath.Join(k.store.dir, e.Name())
		if _, used := saved[path]; !used && strings.HasSuffix(path, signaturesSuffix) {
			errs = append(errs, os.Remove(path))
		}
	}
	return errors.Join(errs...)
}

// writeSignatures replaces a file. It does not sync, because the checksum shows an incomplete file.
func writeSignatures(path string, c *chain) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return err
	}
	return atomicfile.Fill(path, 0o600, func(f *os.File) error { return c.encode(f, newPacer(Pause)) })
}
