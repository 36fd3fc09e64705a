package policy

import (
	"testing"
	"time"
)

func TestExpiryOfCertificates(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Unix(1800000000, 0)
	with := func(life, left time.Duration) Certificate {
		return Certificate{NotBefore: now.Add(left - life), NotAfter: now.Add(left)}
	}
	for _, tc := range []struct {
		life, left time.Duration
		want       ExpiryStage
	}{
		{90 * day, 14*day + time.Second, NotExpiring},
		{90 * day, 14 * day, Expiring},
		{90 * day, 3*day + time.Second, Expiring},
		{90 * day, 3 * day, ExpiringSoon},
		{90 * day, -time.Second, Expired},
		{6 * day, 2 * day, NotExpiring}, // the usual time of its renewal
		{6 * day, 36 * time.Hour, Expiring},
		{6 * day, 18 * time.Hour, ExpiringSoon},
		{time.Hour, 20 * time.Minute, NotExpiring},
	} {
		if found := with(tc.life, tc.left).ExpiryAt(now).Stage; found != tc.want {
			t.Errorf("%s left of %s: found the stage %d, expected %d", tc.left, tc.life, found, tc.want)
		}
	}
	leaf, issuer := with(6*day, 5*day), with(900*day, 10*day)
	if found := WorstExpiry([]Certificate{leaf, with(900*day, 12*day), issuer}, now); found.Certificate != issuer {
		t.Errorf("found %+v, expected the issuer that expires first", found)
	}
}
