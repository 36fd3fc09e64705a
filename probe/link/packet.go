package link

import (
	"encoding/binary"
	"time"
)

// Test packets in unauthenticated mode have 44 octets (RFC 8762 §4.2 and §4.3), followed by
// type-length-value fields (RFC 8972 §4).
//
//	octets  request                    reply
//	0–3     sequence number            sequence number of the reflector
//	4–11    time sent (T1)             time sent (T3)
//	12–13   error estimate             error estimate
//	14–15   session identifier         session identifier
//	16–23   zero                       time received (T2)
//	24–37                              octets 0–13 of the request
//	40                                 TTL of the request
const (
	baseSize   = 44
	tlvHeader  = 4
	followSize = 16
	// packetSize is the size of a request with follow-up telemetry, and of its reply.
	packetSize = baseSize + tlvHeader + followSize
	// maxPacket is the size of the largest request that is answered.
	maxPacket = 1500
)

// Flags and types of the fields after the base packet (RFC 8972 §4).
const (
	flagUnrecognized = 0x80
	flagMalformed    = 0x40

	typePadding  = 1
	typeFollowUp = 7

	methodKernel = 2 // timestamp method "software, local"
)

// errorEstimate is 2^-10 s: the clocks need not be synchronized, because only differences between
// times of the same clock are used. The format of the timestamps is that of NTP.
const errorEstimate = 22<<8 | 1

// ntpEpoch is the number of seconds from 1900 to 1970.
const ntpEpoch = 2208988800

// toNTP converts a time in nanoseconds since 1970 to the 64-bit format of NTP.
func toNTP(t int64) uint64 {
	const second = int64(time.Second)
	return uint64(uint32(t/second+ntpEpoch))<<32 | uint64(t%second)<<32/uint64(second)
}

// fromNTP is the inverse of toNTP until 2036. Later times are off by a constant, which does not
// change their differences.
func fromNTP(v uint64) int64 {
	const second = uint64(time.Second)
	return (int64(v>>32)-ntpEpoch)*int64(second) + int64(((v&0xffffffff)*second+1<<31)>>32)
}

// appendRequest appends a request with a field for follow-up telemetry.
func appendRequest(b []byte, seq uint32, session uint16, sent int64) []byte {
	b = binary.BigEndian.AppendUint32(b, seq)
	b = binary.BigEndian.AppendUint64(b, toNTP(sent))
	b = binary.BigEndian.AppendUint16(b, errorEstimate)
	b = binary.BigEndian.AppendUint16(b, session)
	b = append(b, make([]byte, baseSize-16)...)
	b = append(b, flagUnrecognized, typeFollowUp, 0, followSize)
	return append(b, make([]byte, followSize)...)
}

// reply is the content of a reflected packet.
type reply struct {
	request  uint32 // sequence number of the request
	session  uint16
	count    uint32 // sequence number of the reflector
	received int64  // T2
	sent     int64  // T3 from userspace
	// followed is the sequence number of the reply that left at followSent by the reflector's
	// kernel. It is valid if followSent is not 0.
	followed   uint32
	followSent int64

	back            int64 // T4, which is not in the packet
	backInUserspace bool
}

// parseReply returns the content of a reply, or false if b is none.
func parseReply(b []byte) (reply, bool) {
	if len(b) < baseSize || binary.BigEndian.Uint64(b[16:]) == 0 {
		return reply{}, false
	}
	r := reply{
		count: binary.BigEndian.Uint32(b), sent: fromNTP(binary.BigEndian.Uint64(b[4:])), session: sessionID(b),
		received: fromNTP(binary.BigEndian.Uint64(b[16:])), request: binary.BigEndian.Uint32(b[24:]),
	}
	eachField(b, func(header, value []byte) {
		isFollowUp := header[1] == typeFollowUp && header[0]&(flagUnrecognized|flagMalformed) == 0
		if isFollowUp && len(value) == followSize && value[12] == methodKernel {
			r.followed, r.followSent = binary.BigEndian.Uint32(value), fromNTP(binary.BigEndian.Uint64(value[4:]))
		}
	})
	return r, true
}

// sessionID returns the session identifier of a packet (RFC 8972 §3).
func sessionID(b []byte) uint16 { return binary.BigEndian.Uint16(b[14:]) }

// eachField calls f for the fields after the base packet. A field that ends after the packet is
// passed with a nil value, and ends the iteration.
func eachField(b []byte, f func(header, value []byte)) {
	for rest := b[baseSize:]; len(rest) >= tlvHeader; {
		header, size := rest[:tlvHeader], int(binary.BigEndian.Uint16(rest[2:]))
		if size > len(rest)-tlvHeader {
			f(header, nil)
			return
		}
		f(header, rest[tlvHeader:tlvHeader+size])
		rest = rest[tlvHeader+size:]
	}
}

// reflection is the state of a reflector for a session.
type reflection struct {
	count    uint32 // number of replies
	followed uint32 // the last reply whose transmit time is known
	sent     int64  // that time; 0 if none is known
}

// reflect turns a request into its reply, in place. ttl is that of the request.
func (r *reflection) reflect(b []byte, ttl byte, received, now int64) {
	copy(b[24:38], b[:14])
	binary.BigEndian.PutUint32(b, r.count)
	binary.BigEndian.PutUint64(b[4:], toNTP(now))
	binary.BigEndian.PutUint16(b[12:], errorEstimate)
	binary.BigEndian.PutUint64(b[16:], toNTP(received))
	b[38], b[39], b[40], b[41], b[42], b[43] = 0, 0, ttl, 0, 0, 0
	eachField(b, func(header, value []byte) {
		header[0] &^= flagUnrecognized | flagMalformed
		switch {
		case value == nil, header[1] == typeFollowUp && len(value) != followSize:
			header[0] |= flagMalformed
		case header[1] == typeFollowUp:
			clear(value)
			if r.sent != 0 {
				binary.BigEndian.PutUint32(value, r.followed)
				binary.BigEndian.PutUint64(value[4:], toNTP(r.sent))
				value[12] = methodKernel
			}
		case header[1] != typePadding:
			header[0] |= flagUnrecognized
		}
	})
	r.count++
}
