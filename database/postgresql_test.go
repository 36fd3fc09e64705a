package database

import (
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
)

// A server with TLS logs each connection that ends without the message Terminate.
func TestPostgreSQLSessionTerminates(t *testing.T) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	deadline, closed := time.Now().Add(time.Minute), make(chan error, 1)
	_ = listener.SetDeadline(deadline)
	go func() {
		cfg, _ := ParsePostgreSQL(fmt.Sprintf("postgres://pharos@%s?sslmode=disable", listener.Addr())) // it is valid
		s, err := dialPostgreSQL(t.Context(), cfg)
		if err == nil {
			s.close()
		}
		closed <- err
	}()
	conn, err := listener.Accept()
	if err != nil {
		t.Fatal(err, <-closed)
	}
	defer conn.Close()
	_ = conn.SetDeadline(deadline)
	server := pgproto3.NewBackend(conn, conn)
	_, _ = server.ReceiveStartupMessage()
	server.Send(&pgproto3.AuthenticationOk{})
	server.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
	_ = server.Flush()
	message, err := server.Receive()
	if _, is := message.(*pgproto3.Terminate); !is {
		t.Errorf("found %T and the error %v, expected Terminate", message, err)
	}
	if err := <-closed; err != nil {
		t.Error(err)
	}
}
