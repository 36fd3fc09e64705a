package transfer

import (
	"crypto/hmac"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"hash"
	"slices"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/zones"
)

// fudge is the accepted difference between clocks, in seconds (RFC 8945 §10).
const fudge = 300

// Signer signs the messages of one answer. It works on their wire form, which miekg/dns can't.
type Signer struct {
	request         *dns.TSIG
	name, algorithm []byte    // in canonical wire form
	key             *Key      // nil if no key has made the request's signature
	fault           uint16    // 0, BADKEY, BADSIG or BADTIME
	mac             hash.Hash // nil if key is nil
	prior           []byte    // the MAC of the request, then that of the last message
	continued       bool      // a message has been signed
}

// VerifyTSIG checks a signed packet (RFC 8945 §5.2). Several keys may have the same name.
func VerifyTSIG(packet []byte, request *dns.TSIG, keys []*Key) *Signer {
	s := &Signer{request: request, name: wireName(request.Hdr.Name), algorithm: wireName(request.Algorithm), fault: dns.RcodeBadKey}
	name, algorithm := dns.CanonicalName(request.Hdr.Name), dns.CanonicalName(request.Algorithm)
	for _, key := range keys {
		if key.Name != name || key.Algorithm != algorithm {
			continue
		}
		switch err := dns.TsigVerify(slices.Clone(packet), key.secret, "", false); { // it changes the packet
		case err == nil:
			s.fault = 0
		case errors.Is(err, dns.ErrTime):
			s.fault = dns.RcodeBadTime
		default:
			s.fault = dns.RcodeBadSig
			continue
		}
		secret, _ := base64.StdEncoding.DecodeString(key.secret) // both were decoded above
		s.prior, _ = hex.DecodeString(request.MAC)
		s.key, s.mac = key, hmac.New(key.hash(), secret)
		break
	}
	return s
}

// Key returns the key that has made the signature of the request, or nil if none has.
func (s *Signer) Key() *Key { return s.key }

// Fault returns 0 if the request is valid, otherwise BADKEY, BADSIG or BADTIME (RFC 8945 §5.2).
func (s *Signer) Fault() uint16 { return s.fault }

// wireName returns a name of a received packet in canonical wire form.
func wireName(name string) []byte {
	wire, err := zones.NameToWire(name)
	if err != nil {
		return []byte{0} // it has a space, as no configured name has
	}
	return wire
}

// size returns the most octets that Sign appends.
func (s *Signer) size() int {
	const fixed = 10 + 16 + 6 // header, fields of fixed length, the time of BADTIME
	return len(s.name) + len(s.algorithm) + fixed + len(s.prior)
}

// Sign appends a TSIG record to a message (RFC 8945 §5.3). After BADKEY and BADSIG it has no MAC.
func (s *Signer) Sign(msg []byte) []byte {
	signed := uint64(time.Now().Unix())
	var other []byte
	if s.fault == dns.RcodeBadTime { // RFC 8945 §5.2.3: the client can verify only its own time
		signed, other = s.request.TimeSigned, appendTime(nil, signed)
	}
	timers := binary.BigEndian.AppendUint16(appendTime(nil, signed), fudge)
	trailer := appendSized(binary.BigEndian.AppendUint16(nil, s.fault), other)
	id := binary.BigEndian.AppendUint16(nil, s.request.OrigId)
	classAndTTL := []byte{0, dns.ClassANY, 0, 0, 0, 0}
	if s.key != nil {
		variables := timers // RFC 8945 §5.3.1: later messages of a transfer have "timers only"
		if !s.continued {
			variables = slices.Concat(s.name, classAndTTL, s.algorithm, timers, trailer)
		}
		s.mac.Reset()
		for _, part := range [][]byte{appendSized(nil, s.prior), id, msg[2:], variables} {
			s.mac.Write(part)
		}
		s.prior, s.continued = s.mac.Sum(nil), true
	}
	binary.BigEndian.PutUint16(msg[additionalCount:], binary.BigEndian.Uint16(msg[additionalCount:])+1)
	msg = binary.BigEndian.AppendUint16(append(msg, s.name...), dns.TypeTSIG)
	return appendSized(append(msg, classAndTTL...), slices.Concat(s.algorithm, timers, appendSized(nil, s.prior), id, trailer))
}

// appendTime appends seconds in 48 bits.
func appendTime(b []byte, seconds uint64) []byte {
	return append(b, binary.BigEndian.AppendUint64(nil, seconds)[2:]...)
}
