package admit

import (
	"context"
	"crypto/tls"
	"net"
)

type connKey struct{}

// ConnContext is the ConnContext of an http.Server on a Listener, with or without TLS.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	if secured, is := c.(*tls.Conn); is {
		c = secured.NetConn()
	}
	return context.WithValue(ctx, connKey{}, c)
}

// Authenticated calls Conn.Authenticated for the connection of a request, if it has one.
func Authenticated(ctx context.Context, name string) {
	if c, is := ctx.Value(connKey{}).(*Conn); is {
		c.Authenticated(name)
	}
}
