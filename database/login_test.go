package database

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func credentialsFile(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "db.credentials")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestCredentialsKeepAnyPassword(t *testing.T) {
	const address, password = "[2001:db8::1]:7", `a b'c\d@e/f:g#h=i?j)`
	login := Login{credentialsFile(t, "\n# note\r\nadmin\tann  "+password+"\r\noptions sslmode=require\n"), address, Admin}
	dsn, _ := PostgreSQL.DSN(login)
	pg, err := ParsePostgreSQL(dsn)
	if err != nil || pg.User != "ann" || pg.Password != password || pg.Host != "2001:db8::1" || pg.Port != 7 || len(pg.Fallbacks) > 0 {
		t.Errorf("PostgreSQL: found %+v, %v", pg, err)
	}

	login.File = credentialsFile(t, "admin ann "+password+"\nreplication bob it's\noptions tls=true")
	text, _ := MariaDB.DSN(login)
	dsn, source, _ := strings.Cut(text, "\n")
	my, _, err := ParseMariaDB(dsn)
	if err != nil || my.User != "ann" || my.Passwd != password || my.Addr != address || my.TLS == nil {
		t.Errorf("MariaDB: found %+v, %v", my, err)
	}
	if want := "MASTER_USER = 'bob', MASTER_PASSWORD = 'it''s', MASTER_CONNECT_RETRY = 1, MASTER_SSL = 1"; source != want {
		t.Errorf("found %s, want %s", source, want)
	}
}

func TestMissingAccountCountsAsMissingFile(t *testing.T) {
	_, err := PostgreSQL.DSN(Login{credentialsFile(t, "monitor ann x"), "db:1", Backup})
	if !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), "no account for the purpose backup") {
		t.Errorf("found %v", err)
	}
}

func TestMistakesInCredentialsShowNoPassword(t *testing.T) {
	for _, line := range []string{"MARKER", "ann MARKER", "admin", "monitor bob MARKER", "host=db password=MARKER"} {
		_, err := ReadCredentials(credentialsFile(t, "monitor ann MARKER\n"+line))
		if err == nil || !strings.Contains(err.Error(), "db.credentials:2: ") || strings.Contains(err.Error(), "MARKER") {
			t.Errorf("%s: found %v", line, err)
		}
	}
}

func TestSlowLoginGetsMoreTime(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0") // the kernel accepts connections, as for a server that is too busy
	if err != nil {
		t.Fatal(err)
	}
	dsn := fmt.Sprintf("host=127.0.0.1 port=%d user=pharos sslmode=disable", silent.Addr().(*net.TCPAddr).Port)
	nextLimit := func() time.Duration {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := openPostgreSQL(ctx, dsn)
		return LoginLimit(time.Second, connectError(ctx, err))
	}
	if found := nextLimit(); found != 10*time.Second {
		t.Errorf("after a slow login: found %v, expected 10s", found)
	}
	_ = silent.Close()
	if found := nextLimit(); found != time.Second {
		t.Errorf("after a refused connection: found %v, expected 1s", found)
	}
}
