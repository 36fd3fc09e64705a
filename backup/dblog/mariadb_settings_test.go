package dblog

import (
	"bufio"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestSettingsOfAHostileBackup(t *testing.T) {
	const text = `[mysqld] lower_case_table_names=1 init_file=x plugin_load_add=/tmp/x.so plugin_load_add=../x.so general_log=1
ft_stopword_file=/etc/shadow ft_stopword_file=ibdata1 ft_stopword_file= old_mode=A,B plugin_load_add=auth_ed25519.so`
	dir, err := unpacked(t, string(streamOfFile(settingsOfFiles, text)))
	if err != nil {
		t.Fatal(err)
	}
	root := must(os.OpenRoot(dir))
	defer root.Close()
	want := mariaSettings{"lower_case_table_names=1", "ft_stopword_file=", "old_mode=A,B", "plugin_load_add=auth_ed25519.so"}
	if diff := cmp.Diff(want, must(filesSettings(root))); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestAccountsOfAHostileDump(t *testing.T) {
	const row = "(_binary'%',_binary'app',"
	f := &accountFinder{names: map[string]string{row: "app"}}
	must(f.Write([]byte(accountsOfDump + "\n" + strings.Repeat(row+"\n", 3))))
	if len(f.found) != 1 {
		t.Errorf("found %q, expected the account once", f.found)
	}
}

func TestSettingsThatAHostLacks(t *testing.T) {
	dir := must(filepath.EvalSymlinks(t.TempDir()))
	for options, want := range map[string]int{
		"--datadir=" + dir: 1,
		"--datadir=" + dir + " --lower-case-table-names=1": 0,
		"--datadir=/another/server":                        0,
	} {
		if got := (mariaSettings{"lower_case_table_names=1"}).lackedByHost("mariadbd would have been started with:\n"+options+" \n", dir); len(got) != want {
			t.Errorf("%s: found %q, expected %d warnings", options, got, want)
		}
	}
}

func TestSettingsThatOnlyTheTargetHas(t *testing.T) {
	dir, changed := must(filepath.EvalSymlinks(t.TempDir())), mariaSettings{"lower_case_table_names=1"}
	if got := (mariaSettings{}).lackedByHost("started with:\n--datadir="+dir+" --lower-case-table-names=1 \n", dir); len(got) != 1 {
		t.Errorf("found %q, expected a warning about the host", got)
	}
	for head, accepted := range map[string]bool{"-- of an earlier build\n": true, settingsOfDump + " \n": false, settingsOfDump + " " + changed[0] + "\n": true} {
		if err := dumpSettings(bufio.NewReader(strings.NewReader(head))).requireOf(changed); (err == nil) != accepted {
			t.Errorf("%q: found %v", head, err)
		}
	}
}

func TestBlockSizeThatDiffersOnTheHost(t *testing.T) {
	dir, source := must(filepath.EvalSymlinks(t.TempDir())), parseMariaSettings("aria_block_size=16384")
	for options, want := range map[string]string{
		"--aria-block-size=16384": "",
		"--aria-block-size=16K":   "",
		"--aria-block-size=4k":    "lacks aria_block_size=16384, so it can't start",
		"":                        "lacks aria_block_size=16384, so it can't start",
	} {
		got := strings.Join(source.lackedByHost("started with:\n--datadir="+dir+" "+options+" \n", dir), "\n")
		if !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%q: found %q, expected %q", options, got, want)
		}
	}
}

func TestDumpLoadsWithAnotherBlockSize(t *testing.T) {
	dir, source := must(filepath.EvalSymlinks(t.TempDir())), mariaSettings{"aria_block_size=16384"}
	for options, want := range map[string]string{
		"--datadir=" + dir:                           "--aria_block_size=8192",
		"--datadir=" + dir + " --aria-block-size=4K": "--aria_block_size=4096",
		"--datadir=/of/another/server":               "--aria_block_size=16384",
	} {
		defaults := "started with:\n" + options + " \n"
		loaded := source.withBlockSizeOfHost(defaults, dir)
		if got := strings.Join(loaded.installOptions(), " "); got != want {
			t.Errorf("%s: found %q, expected %q", options, got, want)
		}
		if warnings := loaded.lackedByHost(defaults, dir); warnings != nil {
			t.Errorf("%s: found %q, expected no warning", options, warnings)
		}
	}
	for _, err := range []error{source.requireOf(nil), mariaSettings{}.requireOf(source)} {
		if err != nil {
			t.Errorf("found %v, expected that a running server may have any size", err)
		}
	}
}

func TestNumbersThatDifferOnTheHost(t *testing.T) {
	dir, source := must(filepath.EvalSymlinks(t.TempDir())), mariaSettings{"ft_min_word_len=2"}
	for options, want := range map[string]string{
		"--ft-min-word-len=2": "",
		"":                    "lacks ft_min_word_len=2, so",
		"--ft-min-word-len=2 --default-week-format=3": "lacks default_week_format=0, so",
	} {
		got := strings.Join(source.lackedByHost("mariadbd would have been started with:\n--datadir="+dir+" "+options+" \n", dir), "\n")
		if !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%q: found %q, expected %q", options, got, want)
		}
	}
}

func TestSpellingsOfSettingsOnTheHost(t *testing.T) {
	dir := must(filepath.EvalSymlinks(t.TempDir()))
	for _, c := range []struct{ source, options, lacked string }{
		{"", "", ""},
		{"", "--default-storage-engine=innodb --innodb-ft-enable-stopword=ON --mysql56-temporal-format --old-mode=utf8_is_utf8mb3", ""},
		{"", "--ft-stopword-file=/etc/stopwords", ""}, // no base backup has that path among its settings
		{"default_regex_flags=DOTALL,MULTILINE", "--default-regex-flags=multiline,dotall", ""},
		{"innodb_ft_enable_stopword=0", "--skip-innodb-ft-enable-stopword", ""},
		{"old_mode= ft_stopword_file=", "--old-mode= --ft-stopword-file=", ""},
		{"old_mode=", "", "old_mode="},
		{"ft_stopword_file=", "", "ft_stopword_file="},
		{"", "--default-regex-flags=DOTALL", "default_regex_flags="},
		{"", "--innodb-ft-enable-stopword=off", "innodb_ft_enable_stopword=1"},
	} {
		got := strings.Join(parseMariaSettings(c.source).lackedByHost("started with:\n--datadir="+dir+" "+c.options+" \n", dir), "\n")
		if (got == "") != (c.lacked == "") || got != "" && !strings.Contains(got, "lacks "+c.lacked+", so") {
			t.Errorf("%+v: found %q", c, got)
		}
	}
}

func TestBaseBackupWithoutItsHostWarns(t *testing.T) {
	if got := parseHost([]byte("-- of an earlier build\n")).warningsFor(t.Context(), nil); len(got) != 1 {
		t.Errorf("found %q, expected a warning", got)
	}
}
