package database

import (
	"context"
	"fmt"
	"net"
	"testing"
	"time"
)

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
