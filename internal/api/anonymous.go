package api

import (
	"net"
	"net/http"
	"sync/atomic"
)

// An HTTP/2 client can send many requests at once and never read the answers. Each then stays in
// memory with its headers. So a connection has a budget for requests without a role, in bytes.
const (
	anonymousBudget = 96 << 10
	requestCost     = 2 << 10 // beside the headers
)

// budget is the value of budgetKey in the context of a TLS connection.
type budget struct {
	conn  net.Conn
	spent atomic.Int64
}

type budgetKey struct{}

// chargeAnonymous counts a request without a role. After half of the budget it asks the client to
// open a new connection, and after all of it closes the connection.
func chargeAnonymous(w http.ResponseWriter, r *http.Request) {
	b, ok := r.Context().Value(budgetKey{}).(*budget)
	if !ok || r.ProtoMajor < 2 {
		return
	}
	cost := requestCost + len(r.Method) + len(r.Host) + len(r.RequestURI)
	for name, values := range r.Header {
		for _, value := range values {
			cost += len(name) + len(value) + 32 // RFC 9113 §6.5.2
		}
	}
	switch spent := b.spent.Add(int64(cost)); {
	case spent > anonymousBudget:
		_ = b.conn.Close()
	case spent > anonymousBudget/2:
		w.Header().Set("Connection", "close") // net/http sends GOAWAY
	}
}
