package policy

import (
	"crypto/x509"
	"fmt"
	"time"
)

// ExpiryWarning leaves operators time to replace a token or a certificate.
const ExpiryWarning = 14 * 24 * time.Hour

// CertificateAlarms returns an alarm if a certificate in the chain of a file expires within ExpiryWarning, or has expired.
// The chain is in DER. next is the step after the file was replaced.
func CertificateAlarms(file string, chain [][]byte, next string, now time.Time) []AlarmStatus {
	var first *x509.Certificate
	for _, der := range chain {
		if c, err := x509.ParseCertificate(der); err == nil && (first == nil || c.NotAfter.Before(first.NotAfter)) {
			first = c
		}
	}
	if first == nil {
		return nil
	}
	since := first.NotAfter.Add(-ExpiryWarning)
	if life := first.NotAfter.Sub(first.NotBefore); life < 48*time.Hour { // a program renews it, usually after two thirds
		since = first.NotAfter.Add(-life / 4)
	}
	if now.Before(since) {
		return nil
	}
	a := AlarmStatus{Code: AlarmTokenExpiring, Severity: Warning, Cause: "certificate/" + file, Since: since, Advice: "renew it, and " + next}
	verb := "expires"
	if now.After(first.NotAfter) {
		verb, a.Stage, a.Since = "expired", 1, first.NotAfter
	}
	a.Title = fmt.Sprintf("the certificate %q in %s %s at %s", first.Subject.CommonName, file, verb, first.NotAfter.UTC().Format("2006-01-02 15:04 MST"))
	return []AlarmStatus{a}
}
