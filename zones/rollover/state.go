package rollover

import (
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/zones"
)

// PublicKey is the data of a DNSKEY record (RFC 4034 §2.1).
type PublicKey struct {
	Flags     uint16 `json:"flags"`
	Algorithm uint8  `json:"algorithm"`
	Base64    string `json:"public_key"`
}

func (k PublicKey) record(zone string) *dns.DNSKEY {
	return &dns.DNSKEY{Hdr: dns.RR_Header{Name: zone}, Flags: k.Flags, Protocol: 3, Algorithm: k.Algorithm, PublicKey: k.Base64}
}

// Tag returns the key tag (RFC 4034 appendix B). Different keys can have the same tag.
func (k PublicKey) Tag() uint16 { return k.record(".").KeyTag() }

// Served describes a version of a zone.
type Served struct {
	Keys   []PublicKey   // in the order of the configuration; none if the zone is not signed
	KeyTTL time.Duration // of the DNSKEY RRset
	MaxTTL time.Duration // the highest of all records, steered names included
}

// State is the history of the keys of a zone on one node. It is stored as JSON.
type State struct {
	Zone    string    `json:"zone"`
	Keys    []Key     `json:"keys"`    // none after dnssec was removed
	Changed time.Time `json:"changed"` // last change of the list

	Spreading bool      `json:"spreading,omitzero"` // some servers of the zone may lack that change
	Lagging   []string  `json:"lagging,omitzero"`   // those that lacked it at the last comparison, or did not answer
	Spread    time.Time `json:"spread,omitzero"`    // when all were found to have a change

	KeyCache    Cache `json:"key_cache"`    // of the DNSKEY RRset
	AnswerCache Cache `json:"answer_cache"` // of all other records

	DS      []DS  `json:"ds,omitzero"` // in the last answer of the parent
	DSCache Cache `json:"ds_cache,omitzero"`
	DSKnown bool  `json:"ds_known,omitzero"` // the parent has answered at least once
}

// Key is a published key.
type Key struct {
	PublicKey
	// Propagated is the time from which every cached DNSKEY RRset has the key; zero for the first keys of a zone.
	Propagated time.Time `json:"propagated,omitzero"`
	// SignaturesExpire is the time from which no cache has answers that the key signed while it
	// was first in the list; zero if it has not left that place.
	SignaturesExpire time.Time `json:"signatures_expire,omitzero"`
	// DSExpires is the time from which no cache has the DS record of the key; zero if the parent
	// has not removed such a record.
	DSExpires time.Time `json:"ds_expires,omitzero"`
}

// Cache bounds how long resolvers keep records. A lowered TTL counts only once the former TTL has passed.
type Cache struct {
	TTL    time.Duration `json:"ttl"`
	Former time.Time     `json:"former,omitzero"` // expiry of the records that were sent with a higher TTL
}

// expiry returns the time at which all records that were sent until now have expired.
func (c Cache) expiry(now time.Time) time.Time { return later(c.Former, now.Add(c.TTL)) }

func (c Cache) withTTL(ttl time.Duration, now time.Time) Cache {
	if ttl < c.TTL {
		c.Former = c.expiry(now)
	}
	return Cache{TTL: ttl, Former: c.Former}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// DS is the data of a DS record (RFC 4034 §5.1).
type DS struct {
	KeyTag     uint16 `json:"key_tag"`
	Algorithm  uint8  `json:"algorithm"`
	DigestType uint8  `json:"digest_type"`
	Digest     string `json:"digest"` // hexadecimal, in lower case
}

func dsOf(r *dns.DS) DS { return DS{r.KeyTag, r.Algorithm, r.DigestType, strings.ToLower(r.Digest)} }

func (ds DS) record() *dns.DS {
	return &dns.DS{KeyTag: ds.KeyTag, Algorithm: ds.Algorithm, DigestType: ds.DigestType, Digest: ds.Digest}
}

// hasDS reports whether a DS record at the parent refers to a key.
func (s State) hasDS(k PublicKey) bool {
	return slices.ContainsFunc(s.DS, func(ds DS) bool { return zones.RefersTo(ds.record(), k.record(s.Zone)) })
}

// mismatch reports whether validating resolvers reject the zone because of its DS records.
func (s State) mismatch() bool {
	return zones.Bogus(words.Each(s.DS, DS.record), words.Each(s.Keys, func(k Key) *dns.DNSKEY { return k.record(s.Zone) }))
}

// PublicKeys returns the published keys in their order.
func (s State) PublicKeys() (keys []PublicKey) {
	for _, k := range s.Keys {
		keys = append(keys, k.PublicKey)
	}
	return keys
}

// Serve returns the state after the node has begun to serve a version.
func (s State) Serve(v Served, now time.Time) State {
	before := s.PublicKeys()
	changed := s.Changes(v.Keys)
	if changed && s.Spreading { // the waiting times of the step before have not started
		s = s.restartWaits(now)
	}
	var keys []Key
	for place, public := range v.Keys {
		k, was := Key{PublicKey: public}, slices.Index(before, public)
		if was >= 0 {
			k = s.Keys[was]
		} else if len(before) > 0 {
			k.Propagated = s.KeyCache.expiry(now)
		}
		if was == 0 && place > 0 {
			k.SignaturesExpire = s.AnswerCache.expiry(now)
		}
		keys = append(keys, k)
	}
	if changed {
		s.Changed, s.Spreading, s.Lagging = now, len(keys) > 0, nil
	}
	s.Keys, s.KeyCache, s.AnswerCache = keys, s.KeyCache.withTTL(v.KeyTTL, now), s.AnswerCache.withTTL(v.MaxTTL, now)
	return s
}

// WithDS returns the state after the parent has answered with these records. A record that is
// gone counts as removed now, because the time of its removal is unknown.
func (s State) WithDS(records []*dns.DS, now time.Time) State {
	next := s
	next.Keys, next.DS, next.DSKnown = slices.Clone(s.Keys), nil, true
	var ttl uint32
	for _, r := range records {
		next.DS, ttl = append(next.DS, dsOf(r)), max(ttl, r.Hdr.Ttl)
	}
	next.DSCache = s.DSCache.withTTL(time.Duration(ttl)*time.Second, now)
	for i, k := range s.Keys {
		switch {
		case next.hasDS(k.PublicKey):
		case s.hasDS(k.PublicKey):
			next.Keys[i].DSExpires = s.DSCache.expiry(now)
		case !s.DSKnown && !k.SignaturesExpire.IsZero(): // its record may have been replaced just now
			next.Keys[i].DSExpires = next.DSCache.expiry(now)
		}
	}
	return next
}
