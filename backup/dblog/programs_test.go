package dblog

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestPasswordsAreNoArguments(t *testing.T) {
	m := &mariaDB{Options{DSN: "u:MARKER@tcp(a:3306)/"}}
	for _, cmd := range []*exec.Cmd{must(m.command(t.Context(), "mariadb-dump")), must(m.loadCommand(t.Context()))} {
		if strings.Contains(cmd.String(), "MARKER") || !slices.Contains(cmd.Env, "MYSQL_PWD=MARKER") {
			t.Errorf("found the command %s", cmd)
		}
	}
}

func TestProgramsOfMariaDBUseTLSLikeTheDSN(t *testing.T) {
	for parameters, want := range map[string]string{
		"":                 "",
		"?tls=true":        " --ssl --ssl-verify-server-cert",
		"?tls=skip-verify": " --ssl --skip-ssl-verify-server-cert",
	} {
		cmd, err := (&mariaDB{Options{DSN: "u:p@tcp(a:3306)/" + parameters}}).command(t.Context(), "mariadb-dump")
		if err != nil || !strings.HasSuffix(cmd.String(), "--port=3306"+want) {
			t.Errorf("%q: found %s, %v, expected the options %q", parameters, cmd, err, want)
		}
	}
}
