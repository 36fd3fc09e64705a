package probe

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// A server can have an RSA and an ECDSA certificate for one name, and chooses by the preferences of
// the client. Go prefers RSA, but most clients prefer ECDSA, so the checks can miss the certificate
// that customers get. A further handshake therefore asks for the other type of key.

const (
	askAgainAfter = time.Minute
	// askSingleAgainAfter is long because a server with one certificate logs a failed handshake.
	askSingleAgainAfter = 24 * time.Hour
)

// tlsRoute has the settings of a TLS connection to a target.
type tlsRoute struct {
	addr   netip.AddrPort
	proxy  ProxyProtocol
	config *tls.Config
}

// tlsHost identifies a virtual host of a target. Redirects can lead a check to several.
type tlsHost struct {
	addr netip.AddrPort
	name string
}

func (r tlsRoute) host() tlsHost { return tlsHost{r.addr, r.config.ServerName} }

// hostState holds the facts about the second certificate of a virtual host.
type hostState struct {
	route   tlsRoute
	leaf    *x509.Certificate // that the last check has got
	checked time.Time
	second  *secondChain // nil if there is none
	due     time.Time    // of the next handshake for it
	refused bool         // the last of these handshakes
}

// secondChain has the certificates for the other type of key.
type secondChain struct {
	certificates []policy.Certificate
	rejection    Rejection
}

// Rejection is the reason why a check would reject the second certificate of an address.
type Rejection struct {
	Name   string // of the certificate
	Reason string // empty if it is valid, or has expired, which has its own alarm
	Since  time.Time
}

// noteHost records the successful handshake of a check.
func (p *presented) noteHost(route tlsRoute, leaf *x509.Certificate, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	h, known := p.hosts[route.host()]
	if !known && len(p.hosts) >= maxCertificates {
		return
	}
	if p.hosts == nil {
		p.hosts = map[tlsHost]hostState{}
	}
	h.route, h.leaf, h.checked = route, leaf, now
	p.hosts[route.host()] = h
}

// forgetHosts removes the virtual hosts to which the checks no longer lead.
func (p *presented) forgetHosts(interval time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.hosts, func(_ tlsHost, h hostState) bool { return p.noted.Sub(h.checked) > interval+forgetAfter })
}

// dueHosts returns the virtual hosts to ask for a second certificate.
func (p *presented) dueHosts(now time.Time) []hostState {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Values(p.hosts)), func(h hostState) bool {
		// A dead server would delay the handshakes with the others.
		return now.Before(h.due) || now.Sub(h.checked) > askAgainAfter
	})
}

// noteSecond records the chain for the other type of key, which is nil if the server has none.
func (p *presented) noteSecond(host tlsHost, chain *secondChain, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	h, known := p.hosts[host]
	if !known {
		return
	}
	h.due = now.Add(askAgainAfter)
	switch {
	case chain != nil:
		chain.rejection.Since = now
		if h.second != nil && h.second.rejection.Reason != "" {
			chain.rejection.Since = h.second.rejection.Since
		}
		h.second = chain
	case h.second == nil:
		h.due = now.Add(askSingleAgainAfter)
	case h.refused: // once can be an outage, but checks have succeeded since
		h.second = nil
	}
	h.refused = chain == nil
	p.hosts[host] = h
}

// noteSilence postpones the next handshake with a virtual host that has not answered.
func (p *presented) noteSilence(host tlsHost, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if h, known := p.hosts[host]; known {
		h.due = now.Add(askAgainAfter)
		p.hosts[host] = h
	}
}

// watchSecondCertificates asks the targets for their second certificates until ctx ends.
func (p *Prober) watchSecondCertificates(ctx context.Context) {
	ticker := time.NewTicker(refreshEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			p.askTargets(ctx)
		}
	}
}

// askTargets makes the handshakes that are due, one at a time, so that they take little from the checks.
func (p *Prober) askTargets(ctx context.Context) {
	p.mu.Lock()
	targets := slices.Collect(maps.Values(p.targets))
	p.mu.Unlock()
	for _, t := range targets {
		if client := tlsClientOf(t.checker); client != nil {
			p.askTarget(ctx, t, &client.presented)
		}
	}
}

func (p *Prober) askTarget(ctx context.Context, t *target, presented *presented) {
	presented.forgetHosts(t.Interval)
	for _, h := range presented.dueHosts(time.Now()) {
		// A pass can take long, and a drill or a reload may have come since its start.
		if ctx.Err() != nil || p.isCut(t.ID) || p.isGone(t) {
			return
		}
		// TLS 1.2 needs one more round trip than the handshake of a check.
		chain, answered := h.askForSecond(ctx, 2*t.Timeout)
		if answered {
			presented.noteSecond(h.route.host(), chain, time.Now())
		} else {
			presented.noteSilence(h.route.host(), time.Now())
		}
	}
}

func (p *Prober) isGone(t *target) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return t.gone
}

// askForSecond returns the chain for the other type of key, or nil if the server has none.
func (h hostState) askForSecond(ctx context.Context, timeout time.Duration) (second *secondChain, answered bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	other := x509.RSA
	if h.leaf.PublicKeyAlgorithm == x509.RSA {
		other = x509.ECDSA
	}
	socket, err := dial(ctx, h.route.addr, h.route.proxy)
	if err != nil {
		return nil, false
	}
	defer socket.drop()
	stream, err := socket.secure(onlyKeyType(h.route.config, other))
	chain := handshakeChain(stream, err)
	if len(chain) == 0 {
		return nil, !timedOut(err)
	}
	// Without a second certificate, a server can fall back to that of another virtual host.
	forHost := chain[0].VerifyHostname(h.route.config.ServerName) == nil
	sameNames := len(h.leaf.DNSNames) > 0 && slices.Equal(chain[0].DNSNames, h.leaf.DNSNames)
	if !forHost && !sameNames {
		return nil, true
	}
	return newSecondChain(chain, other, err), true
}

// newSecondChain describes the chain of a handshake that has ended with err.
func newSecondChain(chain []*x509.Certificate, keyType x509.PublicKeyAlgorithm, err error) *secondChain {
	list := words.Each(chain, policy.CertificateOf)
	list[0].Name += " (" + keyType.String() + ")" // the operator's tools may show the first one
	second := &secondChain{certificates: list}
	expired := policy.WorstExpiry(list, time.Now()).Stage == policy.Expired
	if err != nil && !expired {
		second.rejection = Rejection{Name: list[0].Name, Reason: tlsRefusal(err)}
	}
	return second
}

// rejections returns those of the second certificates of all virtual hosts.
func (p *presented) rejections() (list []Rejection) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, h := range p.hosts {
		if h.second != nil && h.second.rejection.Reason != "" {
			list = append(list, h.second.rejection)
		}
	}
	return list
}

// onlyKeyType returns a configuration that accepts one type of key. It needs TLS 1.2, whose cipher
// suites name that type: Go has no setting for the signature algorithms of TLS 1.3.
func onlyKeyType(base *tls.Config, keyType x509.PublicKeyAlgorithm) *tls.Config {
	config := base.Clone()
	config.MaxVersion = tls.VersionTLS12
	config.ClientSessionCache = nil
	config.CipherSuites = nil
	for _, suite := range tls.CipherSuites() {
		if strings.HasPrefix(suite.Name, "TLS_ECDHE_"+keyType.String()+"_") {
			config.CipherSuites = append(config.CipherSuites, suite.ID)
		}
	}
	return config
}
