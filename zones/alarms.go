package zones

import (
	"errors"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Alarms returns the alarm of a zone that is not served as configured. overlayErr is the reason why
// some of its names are not steered, or accept no updates. hints are the records whose address hints
// bypass the steering.
func Alarms(z Loaded, overlayErr error, hints []policy.Fault, since time.Time) []policy.AlarmStatus {
	if z.Err == nil && overlayErr == nil && len(hints) == 0 {
		return nil
	}
	name := z.Spec.Name
	a := policy.AlarmStatus{
		Severity: policy.Warning, Cause: "zone/" + name, Since: since,
		Remedy:  "correct " + z.Spec.File + ", then reload the zone",
		Command: "pharos zone reload " + name,
	}
	if z.Spec.KeyErr != nil {
		a.Remedy, a.Command = "correct the key, then reload the configuration", "pharos reload"
	}
	switch {
	case z.Zone == nil:
		a.Code, a.Title = policy.AlarmZoneNotServed, name+" answers SERVFAIL"
		a.Fault = a.WithError(z.Err)
	case overlayErr != nil:
		a.Code, a.Title, a.Reason = policy.AlarmZoneNotSteered, "names in "+name+" are not steered, or accept no updates", overlayErr.Error()
	case len(hints) > 0:
		a.Code, a.Fault = policy.AlarmZoneNotSteered, hints[0]
		if len(hints) > 1 {
			a.Detail = "likewise " + words.Count(len(hints)-1, "more name")
		}
	default:
		version := "its last good version"
		if errors.Is(z.Err, ErrRolledBack) {
			version = "an earlier version"
		}
		a.Code, a.Fault = policy.AlarmZoneOutdated, a.WithError(z.Err)
		a.Title = fmt.Sprintf("%s is served from %s (serial %d)", name, version, z.Zone.Serial())
	}
	return []policy.AlarmStatus{a}
}

// expiryWarning is how long before its signatures expire a zone gets an alarm. With daily renewal,
// they are valid for at least twice as long.
const expiryWarning = 7 * 24 * time.Hour

// SignatureAlarms returns the alarm of a served zone whose signatures are not renewed. z may be nil.
func SignatureAlarms(z *Zone, now time.Time) []policy.AlarmStatus {
	signer := z.Signer()
	if signer == nil || signer.Expires().Sub(now) > expiryWarning {
		return nil
	}
	return []policy.AlarmStatus{{
		Code: policy.AlarmZoneSignaturesOld, Severity: policy.Critical, Cause: "signatures/" + z.name, Since: signer.Expires().Add(-expiryWarning),
		Title:   "signatures of " + z.name + " are not renewed",
		Effect:  "validating resolvers reject them from " + signer.Expires().Format(time.DateOnly),
		Remedy:  "check the clock of this node",
		Command: "pharos doctor",
	}}
}
