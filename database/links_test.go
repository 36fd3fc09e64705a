package database

import (
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

func TestFilesOfDSNsAreNotReadThroughRefusedLinks(t *testing.T) {
	link := testkit.RefusedLink(t, "/etc/passwd")
	for _, key := range []string{"sslrootcert", "sslcert", "sslkey", "passfile"} {
		if _, err := ParsePostgreSQL("host=10.1.0.20 " + key + "=" + link); safepath.Refusal(err) == nil {
			t.Errorf("%s: found %v, expected a refused link", key, err)
		}
	}
	if _, _, err := ParseMariaDB("pharos@tcp(10.1.0.20)/?ssl_ca=" + link); safepath.Refusal(err) == nil {
		t.Errorf("ssl_ca: found %v, expected a refused link", err)
	}
}

func TestDriverReadsTheOpenFile(t *testing.T) {
	folder := t.TempDir()
	testkit.WriteFiles(t, folder, map[string]string{"pgpass": "*:*:*:pharos:secret\n"})
	config, err := ParsePostgreSQL("host=10.1.0.20 user=pharos passfile=" + folder + "/pgpass")
	if err != nil || config.Password != "secret" {
		t.Errorf("found %v, expected the password of the file", err)
	}
}
