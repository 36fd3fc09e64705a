package dblog

import (
	"bytes"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
)

// BaseBackup is the output of the program that copies a database.
type BaseBackup struct {
	io.Reader
	cmd    *exec.Cmd
	errors bytes.Buffer
	// Position is that in the log from which a restore needs it, and End the offset up to which it does. End is set when
	// the backup is complete.
	Position string
	End      uint64
	end      func() (uint64, error) // nil if End is set
}

// Read returns io.EOF only if the program has succeeded. Otherwise a truncated backup would look complete.
func (b *BaseBackup) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	if err == io.EOF {
		if waitErr := b.cmd.Wait(); waitErr != nil {
			return n, fmt.Errorf("%s: %w: %s", filepath.Base(b.cmd.Path), waitErr, strings.TrimSpace(b.errors.String()))
		}
		if b.end != nil {
			var endErr error
			if b.End, endErr = b.end(); endErr != nil {
				return n, endErr
			}
		}
	}
	return n, err
}

// Close ends the program if it still runs.
func (b *BaseBackup) Close() error {
	if b.cmd.ProcessState == nil {
		_ = b.cmd.Process.Kill()
		_ = b.cmd.Wait()
	}
	return nil
}
