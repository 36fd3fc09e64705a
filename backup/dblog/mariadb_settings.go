package dblog

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy/words"
)

// The binary log has sql_mode and the character sets of each statement, but not the settings in this file. So each base
// backup begins with them, and the servers of a restore get them as options.

// mariaSettings are lines of an option file, such as "lower_case_table_names=1". Default values are left out.
type mariaSettings []string

// carriedVariables change the meaning of files, names or statements. Each has its default, as SELECT returns it.
var carriedVariables = [][2]string{
	{caseOfNames, "0"},
	{ariaBlockSize, usualBlockSize},
	{"old_mode", "UTF8_IS_UTF8MB3"}, // the meaning of CHARSET utf8
	// Tables that a statement creates.
	{"default_storage_engine", "InnoDB"},
	{"innodb_default_row_format", "dynamic"},
	{"myisam_data_pointer_size", "6"},
	{"mysql56_temporal_format", "1"},
	// Full-text indexes.
	{"ft_min_word_len", "4"},
	{"ft_max_word_len", "84"},
	{"ft_stopword_file", "(built-in)"},
	{"innodb_ft_min_token_size", "3"},
	{"innodb_ft_max_token_size", "84"},
	{"innodb_ft_enable_stopword", "1"},
	{"innodb_ft_server_stopword_table", ""},
	// Generated columns and constraints.
	{"div_precision_increment", "4"},
	{"default_week_format", "0"},
	{"default_regex_flags", ""},
}

const (
	caseOfNames   = "lower_case_table_names"
	ariaBlockSize = "aria_block_size" // a server does not start on system tables with another size
	loadPlugin    = "plugin_load_add"

	usualBlockSize = "8192"
)

// settingForm matches a line that names no path.
var settingForm = regexp.MustCompile(`^(\w+=[\w,]*|` + loadPlugin + `=\w+\.so|innodb_ft_server_stopword_table=\w+/\w+)$`)

// parseMariaSettings returns the settings in a text. It leaves out all others, because a base backup may be hostile.
func parseMariaSettings(text string) (found mariaSettings) {
	for line := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(line, "=")
		carried := slices.ContainsFunc(carriedVariables, func(v [2]string) bool { return v[0] == name })
		namesFile := name == "ft_stopword_file" && value != ""
		if (carried || name == loadPlugin) && settingForm.MatchString(line) && !namesFile {
			found = append(found, line)
		}
	}
	return found
}

// String returns lines for the group [mysqld].
func (s mariaSettings) String() string {
	return strings.Join(slices.Concat(s, mariaSettings{""}), "\n")
}

// named returns the lines of one variable.
func (s mariaSettings) named(name string) mariaSettings {
	return slices.DeleteFunc(slices.Clone(s), func(line string) bool { return !strings.HasPrefix(line, name+"=") })
}

// without returns the lines that other settings lack.
func (s mariaSettings) without(other mariaSettings) mariaSettings {
	return slices.DeleteFunc(slices.Clone(s), func(line string) bool { return slices.Contains(other, line) })
}

// options returns arguments for a server.
func (s mariaSettings) options() []string {
	return words.Each(s, func(line string) string { return "--" + line })
}

// installOptions returns arguments for mariadb-install-db. The other settings don't concern the tables that it creates.
func (s mariaSettings) installOptions() []string {
	return slices.Concat(s.named(caseOfNames), s.named(ariaBlockSize)).options()
}

// optionsOfServerIn returns the options in the output of mariadbd --print-defaults, if they name a data directory.
func optionsOfServerIn(dir, defaults string) (host map[string]string, found bool) {
	host = hostOptions(defaults)
	datadir, _ := filepath.EvalSymlinks(host["datadir"]) // it may not exist
	return host, datadir == dir
}

// withoutBlockSize returns the settings that a dump needs: it loads with each block size.
func (s mariaSettings) withoutBlockSize() mariaSettings { return s.without(s.named(ariaBlockSize)) }

// withBlockSizeOfHost returns the settings for loading a dump on which the server of this host must start.
// The arguments are those of lackedByHost.
func (s mariaSettings) withBlockSizeOfHost(defaults, dir string) mariaSettings {
	host, found := optionsOfServerIn(dir, defaults)
	if !found { // the size of the source is the most likely
		return s
	}
	return append(s.withoutBlockSize(), ariaBlockSize+"="+hostValue(host, ariaBlockSize, usualBlockSize))
}

// lackedByHost returns warnings if the server of this host has other settings than the source of the restored data.
// defaults is the output of mariadbd --print-defaults, which counts only if it names that data directory.
func (s mariaSettings) lackedByHost(defaults, dir string) (warnings []string) {
	host, found := optionsOfServerIn(dir, defaults)
	if !found {
		return nil
	}
	var others []string
	for _, v := range carriedVariables {
		name, usual := v[0], v[1]
		source := append(s.named(name), name+"="+usual)[0]
		own := hostValue(host, name, usual)
		switch {
		case sameValue(own, strings.TrimPrefix(source, name+"=")):
		case name == "ft_stopword_file" && own != "" && own != usual: // the settings never name a file: see mariaHost
		case name == caseOfNames:
			warnings = append(warnings, "the server of this host lacks "+source+", so applications may not find their tables: add it to its configuration")
		case name == ariaBlockSize:
			warnings = append(warnings, "the server of this host lacks "+source+", so it can't start on the restored data: add it to its configuration")
		default:
			others = append(others, source)
		}
	}
	if len(others) > 0 {
		warnings = append(warnings, "the server of this host lacks "+words.And(others)+
			", so indexes can miss rows, or statements can have other results: add that to its configuration")
	}
	return warnings
}

// hostValue returns the value that the options of a host give to a variable with a default. A switch is 0 or 1,
// and a size is in bytes.
func hostValue(host map[string]string, name, usual string) string {
	value, set := host[name]
	_, skipped := host["skip_"+name]
	isSwitch := usual == "0" || usual == "1"
	switch {
	case skipped:
		return "0"
	case !set:
		return usual
	case isSwitch && slices.Contains([]string{"", "on", "true"}, strings.ToLower(value)):
		return "1"
	case isSwitch && slices.Contains([]string{"off", "false"}, strings.ToLower(value)):
		return "0"
	}
	if kibibytes, err := strconv.Atoi(strings.TrimRight(value, "kK")); err == nil && strings.ContainsAny(value, "kK") {
		return strconv.Itoa(kibibytes << 10)
	}
	return value
}

// sameValue reports whether two values differ only in their case, and in the order of a list.
func sameValue(a, b string) bool {
	parts := func(value string) []string { return slices.Sorted(strings.SplitSeq(strings.ToLower(value), ",")) }
	return slices.Equal(parts(a), parts(b))
}

// These conditions select the plugins that become settings. A dump installs its plugins by statements, which also
// lasts in a server with another configuration. But no server starts without its default engine.
const (
	pluginsOfFiles = database.MariaDBPluginsOfFiles
	pluginsOfDump  = "plugin_name = @@GLOBAL.default_storage_engine"
)

// readSettings returns the settings of a server, with the plugins that a condition selects.
func readSettings(ctx context.Context, s session, plugins string) (mariaSettings, error) {
	var lines []string
	columns := words.Each(carriedVariables, func(v [2]string) string { return "@@GLOBAL." + v[0] })
	for row, err := range query(ctx, s, "SELECT "+strings.Join(columns, ", ")) {
		if err != nil {
			return nil, err
		}
		for i, v := range carriedVariables {
			if row[i] != v[1] {
				lines = append(lines, v[0]+"="+row[i])
			}
		}
	}
	libraries, err := list(ctx, s, `SELECT DISTINCT CONCAT('`+loadPlugin+`=', plugin_library) FROM information_schema.plugins
WHERE plugin_library IS NOT NULL AND plugin_status = 'ACTIVE' AND (`+plugins+`) ORDER BY 1`)
	return parseMariaSettings(strings.Join(append(lines, libraries...), " ")), err
}

const (
	// settingsOfDump begins the second line of a dump, and settingsOfFiles is the first file of a copy of files.
	// Earlier base backups lack them.
	settingsOfDump  = "\n-- Settings of the server:"
	settingsOfFiles = "pharos-settings.cnf"
)

// dumpSettings returns the settings of a dump, or nil if it has no record of them. It leaves all of the dump in the reader.
func dumpSettings(dump *bufio.Reader) mariaSettings {
	head, _ := dump.Peek(4096) // the next read has the error too
	_, rest, recorded := strings.Cut(string(head), settingsOfDump)
	if !recorded {
		return nil
	}
	line, _, _ := strings.Cut(rest, "\n")
	return append(mariaSettings{}, parseMariaSettings(line)...)
}

// filesSettings returns the settings of the copy of files in a directory.
func filesSettings(dir *os.Root) (mariaSettings, error) {
	text, err := dir.ReadFile(settingsOfFiles)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	return parseMariaSettings(string(text)), err
}

// checkSettings returns an error unless a running server has the settings of a dump.
func checkSettings(ctx context.Context, server session, wanted mariaSettings) error {
	found, err := readSettings(ctx, server, pluginsOfDump)
	if err != nil {
		return err
	}
	return wanted.requireOf(found)
}

// pluginWarnings names the plugins of the source that a restored server has not loaded. It starts without them.
// A failure is a warning too, because the data is restored.
func (s mariaSettings) pluginWarnings(ctx context.Context, server *mariaDB) []string {
	var own mariaSettings
	client, err := server.open()
	if err == nil {
		defer func() { _ = client.Close() }()
		own, err = readSettings(ctx, client, pluginsOfFiles)
	}
	if err != nil {
		return []string{"the plugins of the source were not compared: " + err.Error()}
	}
	missing := words.Each(s.named(loadPlugin).without(own), func(line string) string { return strings.TrimPrefix(line, loadPlugin+"=") })
	if len(missing) == 0 {
		return nil
	}
	return []string{"this host lacks plugins that the source had (" + strings.Join(missing, ", ") + "). " +
		"Logins that need them fail, and tables can appear corrupted: install their packages, and restore again"}
}

// requireOf returns an error unless the settings of a server equal those of a dump, if these are known.
func (s mariaSettings) requireOf(server mariaSettings) error {
	s, server = s.withoutBlockSize(), server.withoutBlockSize()
	if missing := s.without(server); len(missing) > 0 {
		return fmt.Errorf("the server lacks settings that the dump and its log need: start it with %s, or use --to", words.And(missing))
	}
	if further := server.without(s); s != nil && len(further) > 0 {
		return fmt.Errorf("the server has settings that the source of the dump did not have: start it without %s, or use --to", words.And(further))
	}
	return nil
}

// changedSettings returns the reason why the log no longer fits the last base backup, or "". It returns each change
// once, because a new base backup follows an inexact log.
func (b *binlog) changedSettings(ctx context.Context) (string, error) {
	if b.KeepSettings == nil {
		return "", nil
	}
	now, err := readSettings(ctx, b.client, pluginsOfFiles)
	if err != nil {
		return "", err
	}
	last, server := b.Settings, serverOf(b.stream)+"\n"
	if last == "" {
		file, _ := os.ReadFile(b.Folder + ".settings") // only earlier builds have written it
		last = string(file)
	}
	if present := server + now.String(); present != b.Settings {
		b.Settings = present
		b.KeepSettings(present)
	}
	if last == b.Settings {
		return "", nil
	}
	text, sameServer := strings.CutPrefix(last, server)
	if !sameServer { // its log needs a new base backup anyway
		return "", nil
	}
	before := parseMariaSettings(text)
	describe := func(s mariaSettings) string { return cmp.Or(words.And(s), "the defaults") }
	return fmt.Sprintf("the settings of the server have changed from %s to %s", describe(before.without(now)), describe(now.without(before))), nil
}
