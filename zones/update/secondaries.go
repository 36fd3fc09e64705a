package update

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/miekg/dns"
)

const (
	askTimeout  = time.Second // a secondary that does not answer within it is unreachable
	askInterval = 100 * time.Millisecond
)

// awaitSecondaries returns once all reachable servers answer with the values, which are by name, or
// ctx ends. It describes each server that has not done so.
//
// It asks for the values, and not for the serial: the version with them may be written by another
// node, and later.
func awaitSecondaries(ctx context.Context, servers []netip.AddrPort, values map[string][]string) (unconfirmed []string) {
	errs := make([]error, len(servers))
	var asking sync.WaitGroup
	for i, server := range servers {
		asking.Go(func() { errs[i] = awaitSecondary(ctx, server, values) })
	}
	asking.Wait()
	for i, server := range servers {
		if errs[i] != nil {
			unconfirmed = append(unconfirmed, fmt.Sprintf("%s: %v", server, errs[i]))
		}
	}
	return unconfirmed
}

// awaitSecondary returns nil once a server has all values. It gives up at once if the server is
// unreachable, so that an outage does not delay each update.
func awaitSecondary(ctx context.Context, server netip.AddrPort, values map[string][]string) error {
	for name, wanted := range values {
		for {
			served, err := askTexts(ctx, server, name)
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(wanted, func(v string) bool { return !slices.Contains(served, v) }) {
				break
			}
			select {
			case <-time.After(askInterval):
			case <-ctx.Done():
				return fmt.Errorf("it lacks a value of %s", name)
			}
		}
	}
	return nil
}

// askTexts returns the TXT values of a name on a server. It uses TCP, so that a lost packet does not
// make the server count as unreachable.
func askTexts(ctx context.Context, server netip.AddrPort, name string) (texts []string, err error) {
	query := new(dns.Msg).SetQuestion(name, dns.TypeTXT)
	query.RecursionDesired = false
	answer, _, err := (&dns.Client{Net: "tcp", Timeout: askTimeout}).ExchangeContext(ctx, query, server.String())
	if err != nil {
		return nil, err
	}
	for _, rr := range answer.Answer {
		if text, ok := textOf(rr); ok {
			texts = append(texts, text)
		}
	}
	return texts, nil
}
