package dblog

import (
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestPasswordsAreNoArguments(t *testing.T) {
	for _, dsn := range []string{
		"host=a user=u password=MARKER sslpassword=MARKER2",
		"host=a user=u password = 'MARKER' sslpassword = MARKER2",
		"postgresql://u:MARKER@a/?sslpassword=MARKER2",
		"postgresql://u@a/?password=MARKER&sslpassword=MARKER2",
	} {
		cmd, err := baseBackupCommand(t.Context(), dsn)
		if err != nil {
			t.Fatal(err)
		}
		input, _ := io.ReadAll(cmd.Stdin)
		if strings.Contains(cmd.String(), "MARKER") || !slices.Contains(cmd.Env, "PGPASSWORD=MARKER") || !strings.Contains(string(input), "\nsslpassword=MARKER2\n") {
			t.Errorf("%s: found the command %s with the input %q", dsn, cmd, input)
		}
	}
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
