package databases

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/integration/testkit"
)

const config = `
sites:
  city-a: {metro: city}
  city-b: {metro: city}
  remote: {metro: far, role: standby}
nodes:
  edge: {site: city-a}
dns: {listen: ["127.0.0.1:53"], zones: [{name: example., file: example.zone}]}
`

const zone = "$TTL 60\n@ SOA ns hostmaster 1 3600 600 86400 60\n@ NS ns\nns A 127.0.0.1\n"

// databaseConfig is the configuration of a database: its name, engine and the prefix of its DSN files.
const databaseConfig = `
  %s:
    engine: %s
    rpo: 2s
    members: [{site: city-a, dsn_file: %[3]s1.dsn}, {site: city-b, dsn_file: %[3]s2.dsn}, {site: remote, dsn_file: %[3]s3.dsn}]
`

// node is a running Pharos node on the host edge.
type node struct{ *testkit.Node }

// startNode starts a node that connects to the servers over TLS. The directories have their certificates.
func startNode(t *testing.T, n *network, postgresDir, mariadbDir string, sections ...string) *node {
	t.Helper()
	dir := t.TempDir()
	text := config + "databases:" + fmt.Sprintf(databaseConfig, "orders0", "postgresql", "pg") + fmt.Sprintf(databaseConfig, "stock0", "mariadb", "my")
	files := map[string]string{"pharos.yaml": text + strings.Join(sections, ""), "example.zone": zone}
	for name, from := range map[string]string{"pg.crt": postgresDir, "my.crt": mariadbDir} {
		certificate, err := os.ReadFile(filepath.Join(from, "server.crt"))
		if err != nil {
			t.Fatal(err)
		}
		files[name] = string(certificate)
	}
	for _, site := range sites {
		last := addresses[site]
		files["pg"+last+".dsn"] = "host=10.2.0." + last + " dbname=postgres user=pharos password=change-me sslmode=verify-full sslrootcert=" + dir + "/pg.crt"
		files["my"+last+".dsn"] = "pharos:change-me@tcp(10.2.0." + last + ":3306)/?ssl_ca=" + dir + "/my.crt"
	}
	testkit.WriteFiles(t, dir, files)
	e := &node{testkit.NewNode(t, n.hosts["edge"], dir, "")}
	e.Start()
	return e
}

// members returns the state of each server of a database by its site.
func (e *node) members(database string) (map[string]lag.Member, error) {
	out, err := e.Run("databases", database, "-o", "json")
	if err != nil {
		return nil, err
	}
	var list []lag.Status
	if err := json.Unmarshal([]byte(out), &list); err != nil {
		return nil, err
	}
	bySite := map[string]lag.Member{}
	for _, m := range list[0].Members {
		bySite[m.Site] = m
	}
	return bySite, nil
}
