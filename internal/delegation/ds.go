package delegation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/zones"
)

// DS returns the DS records that any server of the parent has for a zone, sorted. It bypasses the cache
// of the resolver. It fails if no server answers.
func (r Resolver) DS(ctx context.Context, zone string) ([]*dns.DS, error) {
	up, err := r.parentOf(ctx, zone)
	if err != nil {
		return nil, err
	}
	answers, errs := make([][]*dns.DS, len(up.servers)), make([]error, len(up.servers))
	var queries sync.WaitGroup
	for i, server := range up.servers {
		queries.Go(func() { answers[i], errs[i] = dsFrom(ctx, server, zone) })
	}
	queries.Wait()
	if !slices.Contains(errs, nil) {
		return nil, errs[0]
	}
	all := slices.Concat(answers...)
	slices.SortFunc(all, func(a, b *dns.DS) int { return cmp.Compare(a.String(), b.String()) })
	return slices.CompactFunc(all, func(a, b *dns.DS) bool { return *a == *b }), nil
}

// dsFrom returns the DS records that a server of the parent has for a zone.
func dsFrom(ctx context.Context, server netip.AddrPort, zone string) ([]*dns.DS, error) {
	m, err := ask(ctx, server, zone, dns.TypeDS, false)
	switch {
	case err != nil:
		return nil, err
	case m.Rcode != dns.RcodeSuccess && m.Rcode != dns.RcodeNameError:
		err = errors.New(dns.RcodeToString[m.Rcode])
	case !m.Authoritative: // a lame server proves no absence
		err = errors.New("the answer is not authoritative")
	}
	if err != nil {
		return nil, fmt.Errorf("ask %s for %s DS: %w", server, zone, err)
	}
	var records []*dns.DS
	for _, rr := range m.Answer {
		if ds, ok := rr.(*dns.DS); ok && dns.CanonicalName(ds.Hdr.Name) == zone {
			records = append(records, ds)
		}
	}
	return records, nil
}

// compareDS returns a finding if validating resolvers reject a zone. It returns none if
// this host does not have the keys.
func compareDS(spec zones.Spec, records []*dns.DS) []string {
	var tags []string
	for _, ds := range records {
		for _, key := range spec.Keys {
			if own := key.DNSKEY.ToDS(ds.DigestType); own != nil && own.KeyTag == ds.KeyTag && strings.EqualFold(own.Digest, ds.Digest) {
				return nil
			}
		}
		tags = append(tags, strconv.Itoa(int(ds.KeyTag)))
	}
	if len(tags) == 0 || len(spec.Keys) < len(spec.KeyFiles) {
		return nil
	}
	slices.Sort(tags)
	fault, fix := "the zone is served without signatures", "Remove"
	if spec.Signed() {
		fault, fix = "it matches no key of the zone", "Replace"
	}
	return []string{fmt.Sprintf("the parent has a DS record (key tag %s), but %s: validating resolvers reject its answers. %s the DS record at the parent",
		strings.Join(slices.Compact(tags), ", "), fault, fix)}
}
