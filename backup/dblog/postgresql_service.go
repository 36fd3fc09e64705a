package dblog

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

const mainConfig, autoConfig = "postgresql.conf", "postgresql.auto.conf"

// Patterns of the names of settings that a restored primary does not keep.
var (
	standbySetting = regexp.MustCompile(`^(primary_|recovery_(target|min_apply|end)|restore_command|archive_cleanup|promote_trigger|synchronous_standby_names|synchronized_standby_slots|default_transaction_read_only)`)
	// foreignSetting makes the server run programs, or use other directories.
	foreignSetting = regexp.MustCompile(`_command$|^(archive_mode|archive_library|data_directory|external_pid_file|dynamic_library_path)$`)
	// hostSetting would override the configuration of the host from postgresql.auto.conf.
	hostSetting = regexp.MustCompile(`_(file|dir|directory|directories|libraries)$|^(port|listen_addresses|cluster_name|ssl|include.*)$`)
	// loadingSetting makes the server load code, or more settings.
	loadingSetting = regexp.MustCompile(`_libraries$|^(jit_provider|include.*)$`)
)

// pairSetting is set by Pharos on the replica of a pair, so it differs after each failover.
const pairSetting = "wal_retrieve_retry_interval"

var settingName = regexp.MustCompile(`^\s*([\w.]+)`)

// setting is a line of a configuration. Comments have no name.
type setting struct{ name, line string }

// parseSettings returns the lines of a configuration, without the settings of a standby.
func parseSettings(text string) (all []setting) {
	for line := range strings.Lines(text) {
		if name := strings.ToLower(strings.TrimSpace(settingName.FindString(line))); !standbySetting.MatchString(name) {
			all = append(all, setting{name, strings.TrimSuffix(line, "\n") + "\n"})
		}
	}
	return all
}

// serviceFiles is the configuration of a restored server. The present data directory may be that of an attack.
type serviceFiles struct {
	files   map[string]string // by their names
	dropped []string          // settings that were left out
	differs []string          // files and settings of the host that the backup does not have
	damaged []string          // files of the host that were left out
}

// mergeConfiguration lets the files of a host win over those that a function reads from the backup. Debian has only
// postgresql.auto.conf in the data directory.
func mergeConfiguration(host map[string]string, backup func(name string) string) serviceFiles {
	c := serviceFiles{files: map[string]string{}}
	for _, name := range slices.Sorted(maps.Keys(host)) {
		if strings.ContainsFunc(host[name], func(r rune) bool { return r < '\t' || r > '\r' && r < ' ' }) { // as after encryption
			c.damaged = append(c.damaged, name)
			continue
		}
		c.files[name] = host[name]
		if name != autoConfig && host[name] != backup(name) {
			c.differs = append(c.differs, name)
		}
	}
	if _, has := c.files[mainConfig]; !has {
		for _, s := range parseSettings(backup(mainConfig)) {
			c.add(mainConfig, s, !foreignSetting.MatchString(s.name))
		}
	}
	c.mergeSystemSettings(parseSettings(c.files[autoConfig]), parseSettings(backup(autoConfig)))
	return c
}

// mergeSystemSettings merges the results of ALTER SYSTEM, which needs no access to the host. A setting that runs code stays
// only if both have it.
func (c *serviceFiles) mergeSystemSettings(host, backup []setting) {
	c.files[autoConfig] = ""
	for _, s := range backup {
		if !slices.ContainsFunc(host, func(own setting) bool { return own.name == s.name }) {
			c.add(autoConfig, s, !foreignSetting.MatchString(s.name) && !hostSetting.MatchString(s.name) && !loadingSetting.MatchString(s.name))
		}
	}
	unknown := func(s setting) bool { return s.name != "" && !slices.Contains(backup, s) }
	// Without its command, archive_mode would retain all WAL.
	otherArchive := slices.ContainsFunc(host, func(s setting) bool {
		return unknown(s) && (s.name == "archive_command" || s.name == "archive_library")
	})
	for _, s := range host {
		runsCode := foreignSetting.MatchString(s.name) || loadingSetting.MatchString(s.name)
		unknownCode := runsCode && unknown(s)
		lacksCommand := otherArchive && s.name == "archive_mode"
		drop := unknownCode || lacksCommand
		c.add(autoConfig, s, !drop)
		if !drop && unknown(s) && s.name != pairSetting {
			c.differs = append(c.differs, s.name)
		}
	}
	c.files[autoConfig] += "synchronous_standby_names = ''\n"
}

func (c *serviceFiles) add(file string, s setting, keep bool) {
	if keep {
		c.files[file] += s.line
	} else {
		c.dropped = append(c.dropped, s.name)
	}
}

func (c serviceFiles) warnings() (all []string) {
	add := func(text string, names []string) {
		if len(names) > 0 {
			all = append(all, text+strings.Join(words.Unique(names), ", "))
		}
	}
	add("these settings of the former server were left out: ", c.dropped)
	add("these files of the present data directory are damaged, and were left out: ", c.damaged)
	add("check these settings of the host, which were kept but differ from the backup: ", c.differs)
	return all
}

// configureService replaces the settings of the recovery by those for the service of the host.
func (d *staged) configureService(ctx context.Context, present string) (warnings []string, err error) {
	host, err := hostConfiguration(present)
	if err != nil {
		return nil, err
	}
	c := mergeConfiguration(host, func(name string) string {
		if name == mainConfig || name == autoConfig {
			name = fmt.Sprintf("%s.timeline-%d", name, d.Timeline)
		}
		text, _ := d.ReadFile(name) // it may be missing
		return string(text)
	})
	if tablespaces, _ := fs.ReadDir(d.FS(), "pg_tblspc"); len(tablespaces) > 0 {
		c.files[autoConfig] += "allow_in_place_tablespaces = on\n"
	}
	for name, text := range c.files {
		if folder := filepath.Dir(name); folder != "." {
			err = cmp.Or(err, d.MkdirAll(folder, 0o700), d.give(folder))
		}
		err = cmp.Or(err, d.put(name, text))
	}
	if err != nil || len(host) == 0 {
		return c.warnings(), err
	}
	config := privateConfig // the host has its own elsewhere
	if _, has := host[mainConfig]; has {
		config = mainConfig
	}
	server, err := d.postgres()
	if err == nil { // the server must not fail only after it has replaced the present server
		err = d.run(ctx, program{argv: []string{server, "-C", "port", "-D", d.path, "-c", "data_directory=.", "-c", "config_file=" + config}})
	}
	if err != nil {
		return nil, fmt.Errorf("repair or remove the configuration in %s: %w", present, err)
	}
	return c.warnings(), nil
}

// hostConfiguration returns the settings and certificates in a data directory, by the names of their files.
func hostConfiguration(dir string) (map[string]string, error) {
	files := map[string]string{}
	root, err := safepath.OpenRoot(dir)
	if refused := safepath.Refusal(err); refused != nil {
		return nil, refused
	}
	if err != nil {
		return files, nil // there is none
	}
	defer func() { _ = root.Close() }()
	for _, pattern := range []string{"*.conf", "conf.d/*.conf", "*.crt", "*.crl", "*.key", "*.pem"} {
		names, _ := fs.Glob(root.FS(), pattern) // the patterns are valid
		for _, name := range names {
			if info, err := root.Stat(name); err != nil || !info.Mode().IsRegular() || strings.HasPrefix(name, "pharos-") {
				continue
			}
			text, err := root.ReadFile(name)
			if err != nil {
				return nil, fmt.Errorf("the present configuration in %s: %w", dir, err)
			}
			files[name] = string(text)
		}
	}
	return files, nil
}
