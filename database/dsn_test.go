package database

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
)

func TestParsePostgreSQL(t *testing.T) {
	for _, tc := range []struct{ dsn, server, password string }{
		{"host=a user=u password=secret", "u@a:5432", "secret"},
		{"host=a password = secret user=u", "u@a:5432", "secret"},
		{"host=a\npassword=se\\ cr=et\nuser=u", "u@a:5432", "se cr=et"},
		{`host='a'password='it\'s' sslpassword='k ey' options='-c a=b' user=u`, "u@a:5432", "it's"},
		{"postgresql://u:se%40c?ret@a:5433/db?sslmode=require", "u@a:5433", "se@c?ret"},
		{"postgres://u@a/?password=se+cret&sslpassword=key", "u@a:5432", "se+cret"},
		{"postgres://u@[::1],b:5433?password=secret", "u@::1:5432", "secret"},
	} {
		c, err := ParsePostgreSQL(tc.dsn)
		if err != nil {
			t.Errorf("%s: %v", tc.dsn, err)
		} else if server := fmt.Sprintf("%s@%s:%d", c.User, c.Host, c.Port); server != tc.server || c.Password != tc.password {
			t.Errorf("%s: found %s with the password %q", tc.dsn, server, c.Password)
		}
	}
}

// Each of these mistakes would put the password into an error of the driver or of the server.
func TestInvalidDSNIsNotQuoted(t *testing.T) {
	for _, dsn := range []string{
		"MARKER",
		"MARKER==",
		"host=a password = MARKER port=x",
		"host=a password='MARKER",
		"host=a password=my MARKER user=u",
		"host=a password=my MARKER=x",
		"host=a Password=MARKER",
		"host=a user= password=MARKER",
		"host=a options= password=MARKER",
		"host=a;user=u;password=MARKER",
		"postgres://u:my@MARKER@a/db",
		"postgres://u:12/MARKER@a/db",
		"postgres://u:MARKER/x@a/db",
		"postgres://u:MARKER/db",
		"postgres://u:MARKER%zz@a/db",
		"postgres://a?password=my@MARKER",
		"postgres://a/db password=MARKER",
		"postgres://a/db?sslmode=x&password=MARKER",
		"postgres://a/db?password=my&MARKER",
		"u:MARKER@tcp(a:3306)/",
	} {
		if _, err := ParsePostgreSQL(dsn); err == nil || strings.Contains(err.Error(), "MARKER") {
			t.Errorf("PostgreSQL, %s: found the error %v", dsn, err)
		}
	}
	for _, dsn := range []string{
		"MARKER",
		"u:MARKER/x@tcp(a:3306)",
		"u:my/MARKER%zz@tcp(a:3306)",
		"u:MARKERtcp(a:3306)/",
		"u;MARKER@tcp(a:3306)/",
		"u@tcp(a:3306)/?password=MARKER",
		"u@tcp(a:3306)/?ssl_ca=/ca.crt&password=MARKER",
		"u:p@tcp(a:3306)/\nMASTER_PASSWORD = 'MARKER'",
		"u:p@tcp(a:3306)/ MASTER_PASSWORD = 'MARKER'",
		"u:p@tcp(a:3306)/?ssl_ca=/ca.crt\nMASTER_PASSWORD = 'MARKER'",
		"host=a password=MARKER sslrootcert=/ca.crt",
	} {
		if _, _, err := ParseMariaDB(dsn); err == nil || strings.Contains(err.Error(), "MARKER") {
			t.Errorf("MariaDB, %s: found the error %v", dsn, err)
		}
	}
}

func TestFilesOfADSNAreSecrets(t *testing.T) {
	path := filepath.Join(t.TempDir(), "open")
	if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Chmod(path, 0o644)); err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"sslkey", "passfile"} {
		if _, err := ParsePostgreSQL("host=a " + key + "=" + path); err == nil || !strings.Contains(err.Error(), "found mode 0644") {
			t.Errorf("%s: found the error %v", key, err)
		}
	}
}

func TestErrorsOfChangeMasterAreNotQuoted(t *testing.T) {
	for number, message := range map[uint16]string{
		1064: "You have an error in your SQL syntax; check the manual for the right syntax to use near 'MARKER'",
		1470: "String 'MARKER' is too long for MASTER_PASSWORD (should be no longer than 96)",
	} {
		err := withoutPassword(&Error{StatementFailed, &mysql.MySQLError{Number: number, Message: message}})
		if text := err.Error(); strings.Contains(text, "MARKER") || !strings.Contains(text, "admin_dsn_file") {
			t.Errorf("error %d became %q", number, text)
		}
	}
}
