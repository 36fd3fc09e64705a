package node

import (
	"fmt"
	"log/slog"
	"slices"

	"golang.org/x/sys/unix"
	"kernel.org/pub/linux/libs/security/libcap/cap"
)

// dropPrivileges permanently drops all capabilities except those in need, in all threads. It
// also clears the ambient and bounding sets and sets no_new_privs, so that set-user-ID programs of
// exec checks gain nothing. A node started as root keeps its user ID, but can't read files of
// other users unless they are readable by all.
func dropPrivileges(need []cap.Value, log *slog.Logger) error {
	if _, err := cap.Prctlw(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("set no_new_privs: %w", err)
	}
	if err := cap.ResetAmbient(); err != nil {
		return fmt.Errorf("clear the ambient capabilities: %w", err)
	}
	have := cap.GetProc()
	if can, err := have.GetFlag(cap.Effective, cap.SETPCAP); err == nil && can {
		if err := dropBounding(need); err != nil {
			return err
		}
	}
	keep := cap.NewSet()
	var kept []string
	for _, v := range need {
		// A capability that the process lacks may not be needed: the port may be above 1023.
		if has, err := have.GetFlag(cap.Permitted, v); err == nil && has {
			if err := keep.SetFlag(cap.Permitted, true, v); err != nil {
				return err
			}
			if err := keep.SetFlag(cap.Effective, true, v); err != nil {
				return err
			}
			kept = append(kept, v.String())
		}
	}
	if err := keep.SetProc(); err != nil {
		return fmt.Errorf("drop the capabilities: %w", err)
	}
	log.Info("capabilities dropped", "kept", kept)
	return nil
}

func dropBounding(need []cap.Value) error {
	for v := range cap.MaxBits() {
		if slices.Contains(need, v) {
			continue
		}
		if has, err := cap.GetBound(v); err != nil || !has {
			continue
		}
		if err := cap.DropBound(v); err != nil {
			return fmt.Errorf("drop %s from the bounding set: %w", v, err)
		}
	}
	return nil
}
