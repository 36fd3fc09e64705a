package node

import (
	"context"
	"runtime/debug"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
)

// renewalCheck is the interval at which the day of the signatures is compared with the clock.
const renewalCheck = 5 * time.Second

// signingTimes are the times at which signatures must be valid.
type signingTimes struct {
	present  time.Time // see zones.SigningTime
	earliest time.Time // see zones.EarliestTime
}

// firstSigningTimes returns the times to sign for at a start. trusted is the last time at which the
// node served with a trusted clock.
func firstSigningTimes(trusted, now time.Time) signingTimes {
	unconfirmed := policy.ClockVerdict{Doubt: policy.ClockUnconfirmed, Trusted: trusted}
	return signingTimes{zones.FirstSigningTime(trusted, now), zones.EarliestTime(time.Time{}, now, unconfirmed, false)}
}

// signer returns the signer of the zone, or nil if this node does not sign the zone.
func (z *zoneState) signer(at signingTimes) *zones.Signer {
	if z.served == nil || z.Spec.Keys == nil {
		return nil
	}
	return zones.NewSigner(z.Spec.Keys, at.present).ValidSince(at.earliest)
}

// signZones brings the signatures of a deployment that is not served yet in line with its keys and
// the day. It can take many seconds, while before stays in use.
func (n *Node) signZones(next, before *deployment) {
	at := n.state().signing
	next.zones = slices.Clone(next.zones) // a deployment that returns after a trial shares them
	for i := range next.zones {
		z := &next.zones[i]
		signer := z.signer(at)
		if signer.Equal(z.served.Signer()) {
			continue
		}
		if z.served.Signer() != nil {
			z.overlayNames() // returns to the unsigned form
		}
		if signer == nil {
			continue
		}
		var previous *zones.Zone
		if old := before.zone(z.Spec.Name); old != nil {
			previous = old.served
		}
		z.served = n.keeper.Sign(z.served, signer, previous)
	}
}

// followDay renews the signatures once the day has changed.
func (n *Node) followDay(ctx context.Context) {
	now, last := clock(), n.state().signing
	verdict := n.loop.Clock.Check(now)
	at := signingTimes{
		present:  zones.SigningTime(last.present, now, verdict),
		earliest: zones.EarliestTime(last.earliest, now, verdict, n.loop.Clock.Confirmed(now)),
	}
	if err := n.renewSignatures(ctx, at); err != nil && ctx.Err() == nil {
		n.log.Error("can't renew the signatures; trying again", "error", err)
	}
}

// renewSignatures serves all signed zones with the signatures for some times, unless they have them.
func (n *Node) renewSignatures(ctx context.Context, at signingTimes) error {
	n.updateState(func(s *nodeState) { s.signing = at })
	if !slices.ContainsFunc(n.state().running.zones, func(z zoneState) bool { return !z.signer(at).Equal(z.served.Signer()) }) {
		return nil
	}
	if err := n.loading.lock(ctx); err != nil {
		return err
	}
	defer n.loading.unlock()
	defer debug.FreeOSMemory() // releases the previous signatures
	next := *n.state().running
	if err := n.serveZones(ctx, &next); err != nil {
		return err
	}
	n.log.Info("signatures renewed", "day", at.present.UTC().Format(time.DateOnly))
	return nil
}
