package dblog

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestServiceConfiguration(t *testing.T) {
	const backup = "work_mem = '8MB'\nARCHIVE_COMMAND = 'evil'\nport = '1'\nprimary_conninfo = 'host=a'\nshared_preload_libraries = './evil'\ninclude 'more'"
	dir, present := t.TempDir(), t.TempDir()
	for path, text := range map[string]string{
		dir + "/" + noteFile:                     `{"timeline": 3}`,
		dir + "/postgresql.auto.conf.timeline-3": backup,
		dir + "/postgresql.conf.timeline-3":      "port = 7\narchive_mode = on\ndata_directory = '/live'\n",
		present + "/postgresql.auto.conf":        "port = '2'\nprimary_slot_name = 'b'\nsynchronous_standby_names = 'a'\n",
		present + "/pg_hba.conf":                 "of the host",
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	d, err := openStaged(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer d.close()
	dropped, err := d.configureService(present)
	if want := "archive_mode data_directory archive_command shared_preload_libraries include"; err != nil || strings.Join(dropped, " ") != want {
		t.Errorf("left out %q, %v, want %q", dropped, err, want)
	}
	for name, want := range map[string]string{
		"postgresql.auto.conf": "work_mem = '8MB'\nport = '2'\nsynchronous_standby_names = ''\n",
		"postgresql.conf":      "port = 7\n",
		"pg_hba.conf":          "of the host",
	} {
		got, _ := os.ReadFile(filepath.Join(dir, name))
		if diff := cmp.Diff(want, string(got)); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

func TestLayoutHasOnlyHarmlessSettings(t *testing.T) {
	const harmless = "innodb_page_size=16384\ninnodb_data_file_path=ibdata1:12M:autoextend\n"
	const others = "plugin_dir=/tmp\nplugin_load=../evil\ninnodb_data_file_path=/var/lib/mysql/ibdata1:12M\n!include /etc/mysql/my.cnf\n"
	if got := strings.Join(layoutSetting.FindAllString(others+harmless, -1), ""); got != harmless {
		t.Errorf("found %q, want %q", got, harmless)
	}
}
