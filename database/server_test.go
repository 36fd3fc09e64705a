package database

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"
)

func TestFault(t *testing.T) {
	pg, maria := &pgSession{}, mariaSession{}
	fatal := func(code string) error { return &pgconn.PgError{SeverityUnlocalized: "FATAL", Code: code} }
	for _, tt := range []struct {
		session session
		err     error
		want    Fault
	}{
		{pg, fatal("53300"), Refused},
		{pg, fatal("57P03"), Restarting},
		{pg, &tls.CertificateVerificationError{Err: errors.New("expired")}, Refused},
		{pg, &net.OpError{Op: "remote error", Err: errors.New("bad certificate")}, Refused},
		{pg, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}, Unreachable},
		{pg, io.ErrUnexpectedEOF, Unreachable},
		{pg, context.DeadlineExceeded, Unreachable},
		{maria, &mysql.MySQLError{Number: 1040}, Refused},
		{maria, &mysql.MySQLError{Number: 1053}, Restarting},
		{maria, mysql.ErrNoTLS, Refused},
		{maria, mysql.ErrInvalidConn, Unreachable},
	} {
		if found := tt.session.fault(fmt.Errorf("connect: %w", tt.err)); found != tt.want {
			t.Errorf("%v: found %q, expected %q", tt.err, found, tt.want)
		}
	}
}
