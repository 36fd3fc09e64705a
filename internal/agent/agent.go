// Package agent answers the agent checks of HAProxy (its configuration manual, section 5.2, agent-check).
// A proxy then follows the answers of a steered name, and can close the connections to a server that
// has left them.
//
// A request is one line: a steered name and an address. The reply is "up" if the address is in the
// answer, and "down" otherwise. Serve owns one goroutine for each connection.
package agent

import (
	"bufio"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/admit"
)

const (
	maxRequest     = 512 // bytes
	maxConnections = 256
	requestTimeout = 2 * time.Second
)

// Serve answers checks at host:port until ctx ends, or the socket fails. It calls opened once it listens.
// answers returns nil while the node has no answers.
func Serve(ctx context.Context, address string, answers func() *policy.Revision, opened func(), log *slog.Logger) error {
	socket, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return err
	}
	listener := admit.Listen(socket, maxConnections, log)
	defer listener.Close()
	defer context.AfterFunc(ctx, func() { listener.Close() })()
	var checks sync.WaitGroup
	defer checks.Wait()
	for opened(); ; {
		conn, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return nil
		} else if err != nil {
			return err
		}
		checks.Go(func() {
			defer conn.Close()
			_ = conn.SetDeadline(time.Now().Add(requestTimeout))
			if request, err := bufio.NewReader(io.LimitReader(conn, maxRequest)).ReadString('\n'); err == nil {
				_, _ = io.WriteString(conn, reply(answers(), request)) // HAProxy asks again
			}
		})
	}
}

// reply returns the reply to a request. It is empty if the node does not know the answer: HAProxy then
// keeps the state of its server. HAProxy logs the text after "#".
func reply(r *policy.Revision, request string) string {
	name, text, _ := strings.Cut(strings.TrimSpace(request), " ")
	address, err := netip.ParseAddr(text)
	if err != nil {
		return "down #expected a name and an address in agent-send\n"
	}
	if r == nil {
		return ""
	}
	answer := r.Answers[strings.ToLower(strings.TrimSuffix(name, "."))+"."]
	if answer == nil {
		return "down #the name in agent-send belongs to no service\n"
	}
	if answer.Fail || len(answer.Choices) == 0 {
		return ""
	}
	hasAddress := func(m policy.Member) bool { return slices.Contains(m.Addrs, address) }
	if all := answer.Choices[0]; slices.ContainsFunc(all.A, hasAddress) || slices.ContainsFunc(all.AAAA, hasAddress) {
		return "up\n"
	}
	return "down #not in the answer\n"
}
