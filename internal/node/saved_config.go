package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/disk"
	"github.com/scloudstack/pharos/safeguard/atomicfile"
	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/zones"
)

// maxSavedConfig limits the size of disk.ConfigurationFile in bytes: the files of a configuration
// have up to 32 MiB, and a third more in base64.
const maxSavedConfig = 64 << 20

// savedConfig is the content of disk.ConfigurationFile.
type savedConfig struct {
	Main     string    `json:"main"`              // absolute path of the main file
	Files    snapshot  `json:"files"`             // the confirmed configuration
	Digest   string    `json:"digest"`            // of Files, to detect damage
	Rejected string    `json:"refused,omitempty"` // digest of the files that a restart must not use
	Since    time.Time `json:"since"`
}

// LastSettings returns the settings of the last confirmed configuration at path, from the data folder of its node. The
// files at path may have errors.
func LastSettings(path string, opt config.Options) (*config.Settings, error) {
	dir := config.FindDataDir(path, opt)
	saved, err := readSavedConfig(filepath.Join(dir, disk.ConfigurationFile))
	if err != nil {
		return nil, err
	}
	if saved.Main != path {
		return nil, fmt.Errorf("the configuration saved in %s is that of %s, expected %s", dir, saved.Main, path)
	}
	return saved.load(dir, opt)
}

// load returns the settings of the saved files, which must name the data folder that has them.
func (k savedConfig) load(dataDir string, opt config.Options) (*config.Settings, error) {
	opt.FS = k.Files.fileSystem()
	settings, _, err := config.Load(k.Main, opt)
	if err == nil && settings.DataDir != dataDir {
		err = fmt.Errorf("its data_dir is %s, expected %s, where it is stored", settings.DataDir, dataDir)
	}
	return settings, err
}

// startSettings returns the settings to start with. If the given settings are unsafe, were
// rejected, or were on trial and never confirmed, it returns the last confirmed settings and the time
// when they were saved.
func (n *Node) startSettings(given *config.Settings, unsafe bool) (*config.Settings, time.Time) {
	onDisk, err := takeSnapshot(given)
	if err != nil {
		n.log.Warn("can't save a copy of the configuration", "error", err)
		return given, time.Time{}
	}
	n.copies = configCopies{confirmed: onDisk}
	k, err := readSavedConfig(filepath.Join(given.DataDir, disk.ConfigurationFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.log.Error("can't read the confirmed configuration", "error", err)
	}
	if unsafe {
		k.Rejected = onDisk.digest()
	}
	onDiskRejected := err == nil && k.Rejected != "" && k.Rejected == onDisk.digest()
	if onDiskRejected && k.Rejected != k.Files.digest() { // the confirmed files must be other ones
		settings, err := k.load(given.DataDir, n.opt.Load)
		if err == nil && (unsafe || !slices.ContainsFunc(given.Zones, func(z zones.Spec) bool { return z.KeyErr != nil })) {
			for _, z := range settings.Zones {
				err = errors.Join(err, z.KeyErr) // a former key was deleted: the zone would answer SERVFAIL
			}
		}
		if err == nil {
			n.log.Warn("the configuration on disk was rejected or not confirmed: the node starts with the previous one", "config", given.Path, "since", k.Since)
			settings.Path = given.Path
			n.copies = configCopies{confirmed: k.Files, rejected: k.Rejected}
			return settings, k.Since
		}
		n.log.Error("can't load the confirmed configuration: the node starts with the one on disk", "error", err)
	}
	if err == nil && k.Digest != onDisk.digest() {
		n.warnOfChanges(k, given)
	}
	if err := n.writeSavedConfig(given.DataDir); err != nil {
		n.log.Warn("can't save a copy of the configuration", "error", err)
	}
	return given, time.Time{}
}

// warnOfChanges logs the warnings about exclude that a reload from the saved files would give.
func (n *Node) warnOfChanges(saved savedConfig, next *config.Settings) {
	before, err := saved.load(next.DataDir, n.opt.Load)
	if err != nil {
		n.log.Info("can't compare the configuration with the previous one", "error", err)
		return
	}
	for _, w := range excludeWarnings(before, next) {
		n.log.Warn("configuration", "warning", w.String())
	}
}

// configCopies are the files of configurations, in memory. They are guarded by Node.loading.
type configCopies struct {
	confirmed snapshot
	rejected  string // digest of the files that are on trial, were never confirmed, or were rejected
}

// saveConfig stores the configuration that a restart must use, after a reload or a confirmation.
func (n *Node) saveConfig() error {
	s := n.state().running.settings
	running, err := takeSnapshot(s)
	if err != nil {
		return err
	}
	if n.trial.previous != nil {
		n.copies.rejected = running.digest()
	} else {
		n.copies.confirmed = running
		if n.copies.rejected == running.digest() { // else other files are on disk, which were rejected
			n.copies.rejected = ""
		}
	}
	return n.writeSavedConfig(s.DataDir)
}

// markTrial stores that a restart must not use a configuration, before it is tried: it may crash
// the process. If that fails there is no trial, unless orders may be volatile too; saveConfig then
// tries again and reports the error.
func (n *Node) markTrial(next *deployment) error {
	err := n.disk.State().Hangs()
	if err == nil {
		var files snapshot
		if files, err = takeSnapshot(next.settings); err == nil {
			n.copies.rejected = files.digest()
			err = n.writeSavedConfig(next.settings.DataDir)
		}
	}
	switch {
	case err == nil:
	case n.opt.Volatile:
		n.log.Warn("a restart would keep the unconfirmed configuration", "error", err)
	default:
		return api.ErrUnavailable.Errorf("not loaded on trial, because a restart would keep the unconfirmed configuration: %w; "+
			"repair the disk, reload without --confirm, or start the node with --volatile", err)
	}
	return nil
}

// unmarkTrial restores the copies from before markTrial.
func (n *Node) unmarkTrial(before configCopies) {
	if n.copies.rejected == before.rejected {
		return
	}
	n.copies = before
	if err := n.writeSavedConfig(n.state().running.settings.DataDir); err != nil {
		n.log.Warn("a restart may not use the configuration on disk", "error", err)
	}
}

func (n *Node) writeSavedConfig(dataDir string) error {
	main, err := filepath.Abs(n.mainFile)
	if err != nil {
		return err
	}
	text, err := json.Marshal(savedConfig{Main: main, Files: n.copies.confirmed, Digest: n.copies.confirmed.digest(), Rejected: n.copies.rejected, Since: clock()})
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dataDir, disk.ConfigurationFile), text, 0o600)
}

func readSavedConfig(path string) (savedConfig, error) {
	var k savedConfig
	text, err := bounded.ReadFile(path, maxSavedConfig)
	if err != nil {
		return k, err
	}
	if err := json.Unmarshal(text, &k); err != nil {
		return k, fmt.Errorf("%s: %w", path, err)
	}
	if k.Digest != k.Files.digest() {
		return k, fmt.Errorf("%s is damaged: its files do not match their digest", path)
	}
	return k, nil
}
