package decide

import (
	"crypto/sha256"
	"encoding/binary"
	"hash"

	"github.com/scloudstack/pharos/policy"
)

// digestAnswer returns the digest of an answer. It uses the TTL that applies without a pending
// change.
func digestAnswer(a *policy.Answer, ttl uint32) [32]byte {
	h := digester{sha256.New()}
	h.text(a.Name)
	h.text(string(a.Service))
	h.flag(a.Fail)
	h.number(uint64(ttl))
	h.number(uint64(a.PickBy))
	h.number(uint64(len(a.Choices)))
	for _, c := range a.Choices {
		h.members(c.A)
		h.members(c.AAAA)
	}
	return [32]byte(h.Sum(nil))
}

func digestGroups(groups []policy.Group) []byte {
	h := digester{sha256.New()}
	for _, g := range groups {
		h.text(string(g.Site))
		h.number(uint64(len(g.Prefixes)))
		for _, p := range g.Prefixes {
			h.text(p.String())
		}
	}
	return h.Sum(nil)
}

// digestRecords returns the digest of the overrides of plain names, or nil if there are none. TXT
// values are left out: a run waits for equal digests, and must not wait for a certificate.
func digestRecords(records map[string]policy.Records) []byte {
	names := overriddenNames(records)
	if len(names) == 0 {
		return nil
	}
	h := digester{sha256.New()}
	for _, name := range names {
		r := records[name]
		h.text(name)
		h.members([]policy.Member{{Addrs: r.Addresses}})
		h.flag(r.KeepOther)
		h.number(uint64(r.TTL))
	}
	return h.Sum(nil)
}

type digester struct{ hash.Hash }

func (h digester) number(n uint64) {
	var b [8]byte
	binary.BigEndian.PutUint64(b[:], n)
	_, _ = h.Write(b[:]) // never returns an error
}

func (h digester) flag(f bool) {
	if f {
		h.number(1)
	} else {
		h.number(0)
	}
}

func (h digester) text(s string) {
	h.number(uint64(len(s)))
	_, _ = h.Write([]byte(s))
}

func (h digester) members(list []policy.Member) {
	h.number(uint64(len(list)))
	for _, m := range list {
		h.text(string(m.Site))
		h.number(uint64(m.Weight))
		h.number(uint64(len(m.Addrs)))
		for _, a := range m.Addrs {
			h.text(a.String())
		}
	}
}

// xor adds a digest to the sum of all answers, or removes it. The cost of a revision therefore
// depends only on its changes.
func xor(sum, d [32]byte) [32]byte {
	for i := range sum {
		sum[i] ^= d[i]
	}
	return sum
}
