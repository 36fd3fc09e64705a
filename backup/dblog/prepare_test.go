package dblog

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestServiceConfiguration(t *testing.T) {
	const end, archive = "synchronous_standby_names = ''\n", "archive_mode = 'on'\narchive_command = 'cp'\n"
	type files = map[string]string
	for name, c := range map[string]struct {
		host, backup files
		want         serviceFiles
	}{
		"another host": {
			files{autoConfig: "port = '2'\nprimary_slot_name = 'b'\nsynchronous_standby_names = 'a'\n", "pg_hba.conf": "of the host"},
			files{
				autoConfig: "work_mem = '8MB'\nARCHIVE_COMMAND = 'evil'\nport = '1'\nprimary_conninfo = 'host=a'\nshared_preload_libraries = './evil'\ninclude 'more'",
				mainConfig: "port = 7\narchive_mode = on\ndata_directory = '/live'\n",
			},
			serviceFiles{
				files:   files{autoConfig: "work_mem = '8MB'\nport = '2'\n" + end, mainConfig: "port = 7\n", "pg_hba.conf": "of the host"},
				dropped: []string{"archive_mode", "data_directory", "archive_command", "shared_preload_libraries", "include"},
				differs: []string{"pg_hba.conf", "port"},
			},
		},
		"the same host": {
			files{autoConfig: archive, mainConfig: archive},
			files{autoConfig: archive, mainConfig: archive},
			serviceFiles{files: files{autoConfig: archive + end, mainConfig: archive}},
		},
		"the other member of a pair": {
			files{autoConfig: pairSetting + " = '200ms'\n"},
			files{},
			serviceFiles{files: files{autoConfig: pairSetting + " = '200ms'\n" + end}},
		},
		"an attack by SQL": {
			files{autoConfig: "archive_mode = 'on'\narchive_command = 'evil'\nsession_preload_libraries = 'evil'\nfsync = 'off'\n"},
			files{autoConfig: archive},
			serviceFiles{
				files:   files{autoConfig: "fsync = 'off'\n" + end},
				dropped: []string{"archive_mode", "archive_command", "session_preload_libraries"}, differs: []string{"fsync"},
			},
		},
		"encrypted files": {
			files{autoConfig: "\x8f\x02", mainConfig: "a\x00", "pg_hba.conf": "\x1b"},
			files{autoConfig: "work_mem = '8MB'\n", mainConfig: "port = 7\n"},
			serviceFiles{files: files{autoConfig: "work_mem = '8MB'\n" + end, mainConfig: "port = 7\n"}, damaged: []string{"pg_hba.conf", autoConfig, mainConfig}},
		},
	} {
		got := mergeConfiguration(c.host, func(name string) string { return c.backup[name] })
		if diff := cmp.Diff(c.want, got, cmp.AllowUnexported(got)); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

func TestLinkedFoldersAreFound(t *testing.T) {
	dir := t.TempDir()
	if err := errors.Join(os.MkdirAll(dir+"/pg_tblspc/1", 0o700), os.Symlink("/tmp", dir+"/pg_tblspc/2"), os.Symlink("/tmp", dir+"/pg_wal")); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{"pg_wal", "pg_tblspc/2"}, new(postgreSQL).inspect(dir).Linked); diff != "" {
		t.Error(diff)
	}
}

func TestFilesOfMariaDBOutside(t *testing.T) {
	dir := t.TempDir()
	for options, want := range map[string]string{
		"--datadir=DIR/ --log_bin=bin --log-bin --innodb-undo-directory=./ --aria_log_dir_path=DIR": "",
		"--datadir=DIR --log-bin=/var/log/mysql/bin.log":                                            "log_bin false",
		"--datadir=DIR --loose-innodb-log-group-home-dir=../redo":                                   "innodb_log_group_home_dir true",
		"--datadir=DIR --innodb_data_home_dir= --innodb_data_file_path=ibdata1:1G;/srv/ibdata2:1G":  "innodb_data_file_path true",
		"--datadir=DIR --innodb_undo_directory=DIR/undo":                                            "innodb_undo_directory true",
		"--datadir=/other --innodb_undo_directory=/undo":                                            "",
	} {
		found := Installation{Versions: []string{"10.11"}}
		found.Elsewhere, found.LogElsewhere = filesElsewhere("mariadbd would have been started with:\n"+strings.ReplaceAll(options, "DIR", dir)+" \n", dir)
		var got string
		for _, o := range found.Obstacles("10.11", false) {
			got += fmt.Sprint(strings.Fields(o.Cause())[0], " ", o.Vital())
		}
		if got != want {
			t.Errorf("%s: found %q, want %q", options, got, want)
		}
	}
}

func TestLayoutHasOnlyHarmlessSettings(t *testing.T) {
	const harmless = "innodb_page_size=16384\ninnodb_data_file_path=ibdata1:12M:autoextend\nfile_key_management_filename=/etc/keys\n"
	const others = "plugin_dir=/tmp\nplugin_load=../evil\ninnodb_data_file_path=/var/lib/mysql/ibdata1:12M\n!include /etc/mysql/my.cnf\n"
	long := func(size int, rest string) string {
		return fmt.Sprintf("%-*s%s\n", size, "file_key_management_filekey=", rest)
	}
	for _, hostile := range []string{others, long(4094, "plugin_dir=."), long(511, "plugin_load=a"), "file_key_management_other=1\n"} {
		if got := safeLayout([]byte(hostile + harmless)); got != "[mysqld]\n"+harmless {
			t.Errorf("found %.200q, want %q", got, harmless)
		}
	}
}

func TestRestoredSettingsHaveOnlyHarmlessLayout(t *testing.T) {
	path := t.TempDir() + "/data"
	root, err := newDataDirectory(path, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer root.close()
	d := serverDirectory{path: path, files: &staged{dataDirectory: root, path: path}}
	err = errors.Join(d.files.put(layoutFile, "[mysqld]\nplugin_dir=.\nuser=root\ninnodb_page_size=8192\n"), d.configure(nil))
	if err != nil {
		t.Fatal(err)
	}
	got, err := root.ReadFile(restoredSettings)
	if want := "[mysqld]\ninnodb_page_size=8192\n" + isolated; err != nil || string(got) != want {
		t.Errorf("found %q, %v, want %q", got, err, want)
	}
}

// TestFormerMariaDBWithoutStoredFiles has a server whose log has expired while a restored server was the primary.
func TestFormerMariaDBWithoutStoredFiles(t *testing.T) {
	restored := Mark{Position: position("68000000-1.AAAAAAAAAAAA-bin.000001", 4)}
	for name, c := range map[string]struct {
		o    Options
		want error
	}{
		"it has returned":     {Options{Last: restored, KeepBranch: true}, ErrFormer},
		"it was promoted":     {Options{Last: restored}, ErrGap},
		"it is a replica":     {Options{Last: restored, KeepBranch: true, restoreID: "AAAAAAAAAAAA"}, ErrGap},
		"there is no restore": {Options{Last: Mark{Position: position("68000000-1-bin.000001", 4)}, KeepBranch: true}, ErrGap},
	} {
		if err := (&binlog{mariaDB: &mariaDB{c.o}}).find(t.Context(), nil); !errors.Is(err, c.want) {
			t.Errorf("%s: found %v, want %v", name, err, c.want)
		}
	}
}

func TestQueriesHaveOneDatabase(t *testing.T) {
	for _, tc := range []struct{ applications, query, want string }{
		{"a orders", "Q", "orders: Q"},
		{"shop", "Q", "shop: Q"},
		{"shop staging", "Q", "system: Q"},
		{"", "Q", "system: Q"},
		{"orders staging", " use `shop`;\nQ;", "shop: Q;"},
	} {
		if name, text := chooseDatabase(strings.Fields(tc.applications), "system", "orders", tc.query); name+": "+text != tc.want {
			t.Errorf("%+v: found %s: %s", tc, name, text)
		}
	}
}
