package databases

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// createResolvingNames is create without skip_name_resolve, as MariaDB is installed. Each host has
// a name, because a server counts the errors of a host only after its lookup has had a result.
func (m mariadb) createResolvingNames() {
	m.t.Helper()
	hosts := "127.0.0.1 localhost\n"
	for name, last := range addresses {
		for bridge, prefix := range networks {
			hosts += fmt.Sprintf("%s%s %s.%s.example\n", prefix, last, name, bridge)
		}
	}
	m.write("hosts", hosts)
	m.wrapper = []string{
		"unshare", "--mount", "sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`, m.dir + "/hosts",
		"setpriv", "--reuid=mysql", "--regid=mysql", "--clear-groups", "--pdeathsig=KILL",
	}
	m.createWith("skip-name-resolve = OFF")
}

// TestChecksOfDefaultMariaDB tries the advice of 'pharos check', and then ignores its warning.
func TestChecksOfDefaultMariaDB(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	m := newMariaDB(t, n)
	m.createResolvingNames()
	dir := testkit.ShortDir(t)
	edge := testkit.NewNode(t, n.hosts["edge"], dir, "")
	configure := func(check string) (warned bool) {
		testkit.WriteFiles(t, dir, map[string]string{
			"example.zone": zone, "login.cnf": "[client]\nuser = pharos\npassword = change-me\n",
			"pharos.yaml": config + "services: {db: {names: [db.example.], endpoints: [{site: city-a, address: 10.2.0.1}], check: {" + check + "}}}\n",
		})
		out, err := edge.Run("check", "--config", edge.Config)
		if err != nil {
			t.Fatal(err)
		}
		return strings.Contains(out, "error 1129") && strings.Contains(out, "an exec check that logs in")
	}
	logIn := func() (out []byte, err error) {
		err = n.hosts["edge"].Do(func() (err error) {
			out, err = exec.Command("mariadb", "--defaults-file="+dir+"/login.cnf", "-h", "10.2.0.1", "-e", "SELECT 1").CombinedOutput()
			return err
		})
		return out, err
	}
	status := func(name string) (value int) {
		if _, err := fmt.Sscanf(m.sql("city-a", "SHOW GLOBAL STATUS LIKE '"+name+"'"), name+"\t%d", &value); err != nil {
			t.Fatal(err)
		}
		return value
	}

	if configure(`exec: {argv: [/usr/bin/mariadb, "--defaults-file=` + dir + `/login.cnf", -h, "{address}", -e, "DO 1"]}, interval: 200ms, timeout: 200ms`) {
		t.Error("found a warning about the check that it advises")
	}
	before := status("Com_do")
	edge.Start()
	testkit.Until(t, "more checks than max_connect_errors", func() bool { return status("Com_do") > before+100 })
	edge.Kill()
	if out, err := logIn(); err != nil {
		t.Fatalf("the login fails after checks that log in: %v\n%s", err, out)
	}

	if !configure("tcp: {port: 3306, expect: MariaDB}, interval: 100ms") {
		t.Error("found no warning about a tcp check")
	}
	before = status("Aborted_connects")
	edge.Start()
	// A login before the limit would reset the count.
	testkit.Until(t, "more checks than max_connect_errors", func() bool { return status("Aborted_connects") > before+120 })
	if out, _ := logIn(); !strings.Contains(string(out), "1129") {
		t.Errorf("found %q, expected the error 1129", out)
	}
}
