package database

import (
	"errors"
	"testing"
)

func TestRepoint(t *testing.T) {
	for _, tc := range []struct {
		conninfo, want string
		err            error
	}{
		{"", "host=10.1.0.3 port=5433", nil},
		{"host=a hostaddr=10.1.0.1 port = 1 user=replicator sslmode=verify-full", "host=10.1.0.3 port=5433 user=replicator sslmode=verify-full", nil},
		{`user='it\'s a \\' application_name='' options=a\ b`, `host=10.1.0.3 port=5433 user='it\'s a \\' application_name='' options='a b'`, nil},
		{"user=replicator password=secret", "", errPassword},
		{"user=replicator sslpassword=secret", "", errPassword},
		{"user='replicator", "", errConninfo},
		{"user", "", errConninfo},
		{"postgresql://replicator@10.1.0.1/?application_name=b", "", errConninfo},
	} {
		if got, err := repoint(tc.conninfo, "10.1.0.3", "5433"); got != tc.want || !errors.Is(err, tc.err) {
			t.Errorf("%s:\nfound    %s, %v\nexpected %s, %v", tc.conninfo, got, err, tc.want, tc.err)
		}
	}
}
