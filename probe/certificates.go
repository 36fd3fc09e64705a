package probe

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

const (
	// forgetAfter is how long a certificate counts after the target has last presented it. Servers
	// behind one address can take turns, and the alarm must not change with each of them.
	forgetAfter     = 30 * time.Second
	maxCertificates = 16 // for each target
)

// presented has the recent certificates of a target. The last ones stay while it presents none.
type presented struct {
	mu    sync.Mutex
	seen  map[policy.Certificate]time.Time
	noted time.Time // the newest chain
	hosts map[tlsHost]hostState
}

// note records the chain of a connection, and forgets the certificates that it has replaced.
func (p *presented) note(chain []*x509.Certificate, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.seen, func(_ policy.Certificate, at time.Time) bool { return now.Sub(at) > forgetAfter })
	p.noted = now
	if p.seen == nil && len(chain) > 0 {
		p.seen = map[policy.Certificate]time.Time{}
	}
	for _, c := range chain {
		key := policy.CertificateOf(c)
		if _, known := p.seen[key]; known || len(p.seen) < maxCertificates {
			p.seen[key] = now
		}
	}
}

// noteHandshake records the certificates of a check's connection.
func (p *presented) noteHandshake(route tlsRoute, stream io.ReadWriter, err error) {
	chain := handshakeChain(stream, err)
	if len(chain) == 0 {
		return
	}
	now := time.Now()
	if err == nil {
		p.noteHost(route, chain[0], now)
	}
	p.note(chain, now)
}

// handshakeChain returns the chain of a stream, or else the chain that its handshake has rejected.
func handshakeChain(stream io.ReadWriter, err error) []*x509.Certificate {
	if rejected, is := errors.AsType[*tls.CertificateVerificationError](err); is {
		return rejected.UnverifiedCertificates
	}
	if client, is := stream.(*tls.Conn); is {
		return chainOf(client.ConnectionState())
	}
	return nil
}

func (p *presented) list() []policy.Certificate {
	p.mu.Lock()
	defer p.mu.Unlock()
	list := slices.Collect(maps.Keys(p.seen))
	for _, h := range p.hosts {
		if h.second != nil {
			list = append(list, h.second.certificates...)
		}
	}
	return list
}

// chainOf returns the verified chain that lasts longest, so a cross-signed certificate that nobody
// needs is left out. With skip_verify, it returns all certificates that the server has sent.
func chainOf(state tls.ConnectionState) []*x509.Certificate {
	if len(state.VerifiedChains) == 0 {
		return state.PeerCertificates
	}
	end := func(chain []*x509.Certificate) time.Time {
		return slices.MinFunc(chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
	}
	return slices.MaxFunc(state.VerifiedChains, func(a, b []*x509.Certificate) int { return end(a).Compare(end(b)) })
}

// Served has the certificates that the checks of an address, or of a host, have seen.
type Served struct {
	Site         policy.SiteID
	Address      string               // or host
	Certificates []policy.Certificate // at least one; the first to expire comes first
	Rejections   []Rejection
}

// Served returns the certificates of the configured targets, sorted by address.
func (p *Prober) Served(configured map[policy.TargetID]policy.Target) []Served {
	byAddress := map[string]Served{}
	p.mu.Lock()
	for id, t := range p.targets {
		of, known := configured[configuredID(id)]
		if client := tlsClientOf(t.checker); client != nil && known {
			all := append(byAddress[of.Address].Certificates, client.presented.list()...)
			rejections := append(byAddress[of.Address].Rejections, client.presented.rejections()...)
			byAddress[of.Address] = Served{of.Site, of.Address, all, rejections}
		}
	}
	p.mu.Unlock()
	var list []Served
	for _, address := range slices.Sorted(maps.Keys(byAddress)) {
		s := byAddress[address]
		slices.SortFunc(s.Certificates, func(a, b policy.Certificate) int {
			return cmp.Or(a.NotAfter.Compare(b.NotAfter), cmp.Compare(a.Name, b.Name), a.NotBefore.Compare(b.NotBefore))
		})
		if len(s.Certificates) > 0 {
			s.Certificates = slices.Compact(s.Certificates)
			list = append(list, s)
		}
	}
	return list
}

// ServedAlarms returns an alarm for each address whose certificate is expiring or has expired,
// and another if its second certificate is invalid.
func ServedAlarms(list []Served, now time.Time) (alarms []policy.AlarmStatus) {
	for _, s := range list {
		if len(s.Rejections) > 0 {
			alarms = append(alarms, s.rejectionAlarm())
		}
		worst := policy.WorstExpiry(s.Certificates, now)
		if worst.Stage == policy.NotExpiring {
			continue
		}
		a := policy.AlarmStatus{
			Code: policy.AlarmTokenExpiring, Severity: policy.Warning, Cause: "certificate/" + s.Address, Shared: true, Since: worst.Since, Stage: int(worst.Stage - policy.Expiring),
			Title:  fmt.Sprintf("a certificate of %s at %s expires soon", s.Address, s.Site),
			Reason: fmt.Sprintf("%.80q %s", worst.Name, worst.End()),
			Remedy: "renew it, and reload the server at that address",
		}
		if worst.Stage >= policy.ExpiringSoon {
			a.Severity = policy.Critical
		}
		if worst.Stage == policy.Expired {
			a.Title = fmt.Sprintf("a certificate of %s at %s has expired", s.Address, s.Site)
		}
		due := slices.DeleteFunc(slices.Clone(s.Certificates), func(c policy.Certificate) bool { return c.ExpiryAt(now).Stage == policy.NotExpiring })
		if len(due) > 1 {
			a.Detail = "also due: " + words.Count(len(due)-1, "other certificate")
		}
		alarms = append(alarms, a)
	}
	return alarms
}

// rejectionAlarm names the oldest of the Rejections. It is only a warning, because clients may trust
// an issuer that the check lacks.
func (s Served) rejectionAlarm() policy.AlarmStatus {
	first := slices.MinFunc(s.Rejections, func(a, b Rejection) int { return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Name, b.Name)) })
	return policy.AlarmStatus{
		Code: policy.AlarmTokenExpiring, Severity: policy.Warning, Cause: "certificate/" + s.Address + "/second", Shared: true, Since: first.Since,
		Title:  fmt.Sprintf("the second certificate of %s at %s is invalid, so some clients can fail", s.Address, s.Site),
		Reason: fmt.Sprintf("%.80q: %.200s", first.Name, first.Reason),
		Remedy: "repair its chain at that address, or add its issuer to the ca_file of the check",
	}
}
