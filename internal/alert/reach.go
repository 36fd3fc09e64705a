package alert

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
)

// ErrNeedsEvent is the error of Reach for a receiver that can't be tested without an event.
var ErrNeedsEvent = errors.New("only a notification can test it")

// Reach tests the way to a receiver without notifying anyone. It sends no request to a webhook,
// because some act on any method.
func (r Receiver) Reach(ctx context.Context) error {
	switch to := r.open("").(type) {
	case *alertmanager:
		defer to.Close()
		return to.post(ctx, []postableAlert{})
	case *Syslog:
		if to.network != "udp" {
			return connect(ctx, &net.Dialer{}, to.network, to.address)
		}
	case *webhook, slack:
		return reachURL(ctx, r.Address)
	}
	return ErrNeedsEvent
}

// reachURL connects to the server of a URL, and verifies its certificate.
func reachURL(ctx context.Context, address string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, address, nil)
	if err != nil {
		return errors.New("the URL is invalid") // the error would repeat it
	}
	if proxy, _ := http.ProxyFromEnvironment(req); proxy != nil {
		return ErrNeedsEvent
	}
	server := net.JoinHostPort(req.URL.Hostname(), cmp.Or(req.URL.Port(), req.URL.Scheme))
	if req.URL.Scheme == "https" {
		return connect(ctx, &tls.Dialer{}, "tcp", server)
	}
	return connect(ctx, &net.Dialer{}, "tcp", server)
}

type dialer interface {
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

func connect(ctx context.Context, d dialer, network, address string) error {
	conn, err := d.DialContext(ctx, network, address)
	if err == nil {
		conn.Close()
	}
	return err
}

// SendOnce makes one attempt to deliver an event, whatever its severity.
func (r Receiver) SendOnce(ctx context.Context, e Event) error {
	to := r.open(string(e.Node))
	defer to.Close()
	return to.send(ctx, e)
}
