package policy

import (
	"crypto/x509"
	"fmt"
	"time"
)

const (
	// ExpiryWarning leaves operators time to replace a token or a certificate.
	ExpiryWarning = 14 * 24 * time.Hour
	// expiryCritical still covers a weekend.
	expiryCritical = 3 * 24 * time.Hour
)

// Certificate has the name and the lifetime of an X.509 certificate.
type Certificate struct {
	Name                string
	NotBefore, NotAfter time.Time
}

// CertificateOf returns the name and the lifetime of a certificate.
func CertificateOf(c *x509.Certificate) Certificate {
	name := c.Subject.CommonName
	if name == "" && len(c.DNSNames) > 0 {
		name = c.DNSNames[0]
	}
	return Certificate{Name: name, NotBefore: c.NotBefore, NotAfter: c.NotAfter}
}

// ExpiryStage is the urgency of a renewal.
type ExpiryStage int

// The stages, the least urgent first.
const (
	NotExpiring ExpiryStage = iota
	Expiring
	ExpiringSoon
	Expired
)

// Expiry is the state of a certificate at some time.
type Expiry struct {
	Certificate
	Stage ExpiryStage
	Since time.Time // start of the stage; zero for NotExpiring
}

// ExpiryAt returns the state of a certificate. Programs renew a certificate after two thirds of
// its life, so the stages of a short one start in its last quarter and its last eighth.
func (c Certificate) ExpiryAt(now time.Time) Expiry {
	life := c.NotAfter.Sub(c.NotBefore)
	starts := [...]time.Time{
		Expiring:     c.NotAfter.Add(-min(ExpiryWarning, life/4)),
		ExpiringSoon: c.NotAfter.Add(-min(expiryCritical, life/8)),
		Expired:      c.NotAfter,
	}
	for stage := Expired; stage > NotExpiring; stage-- {
		if !now.Before(starts[stage]) {
			return Expiry{c, stage, starts[stage]}
		}
	}
	return Expiry{Certificate: c}
}

// WorstExpiry returns the state of the most urgent certificate; among equals, of the first to
// expire. Its stage is NotExpiring if the list is empty.
func WorstExpiry(list []Certificate, now time.Time) (worst Expiry) {
	for i, c := range list {
		e := c.ExpiryAt(now)
		earlier := e.Stage == worst.Stage && e.NotAfter.Before(worst.NotAfter)
		if i == 0 || e.Stage > worst.Stage || earlier {
			worst = e
		}
	}
	return worst
}

// End returns "expires at TIME" or "expired at TIME".
func (e Expiry) End() string {
	verb := "expires"
	if e.Stage == Expired {
		verb = "expired"
	}
	return verb + " at " + e.NotAfter.UTC().Format("2006-01-02 15:04 MST")
}

// CertificateAlarms returns a warning if a certificate in the chain of a file is expiring, or has
// expired. The chain is in DER. next is the step after the file was replaced.
func CertificateAlarms(file string, chain [][]byte, next string, now time.Time) []AlarmStatus {
	var list []Certificate
	for _, der := range chain {
		if c, err := x509.ParseCertificate(der); err == nil {
			list = append(list, CertificateOf(c))
		}
	}
	e := WorstExpiry(list, now)
	if e.Stage == NotExpiring {
		return nil
	}
	return []AlarmStatus{{
		Code: AlarmTokenExpiring, Severity: Warning, Cause: "certificate/" + file, Since: e.Since, Stage: int(e.Stage - Expiring),
		Title:  fmt.Sprintf("the certificate %q in %s %s", e.Name, file, e.End()),
		Remedy: "renew it, and " + next,
	}}
}
