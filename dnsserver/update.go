package dnsserver

import (
	"encoding/binary"
	"unsafe"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"
)

// isUpdate reports whether a packet has the opcode UPDATE (RFC 2136 §2.2).
func isUpdate(buf []byte) bool { return buf[2]&opcodeMask == dns.OpcodeUpdate<<3 }

// update answers the update in buf[:n]. A permitted update takes long. Over UDP, update then returns
// 0, and leaves it in r.later.
func (s *slowPath) update(r *responder, v *view, buf []byte, n int) int {
	// The rate limit needs the zone, which is in the place of the question.
	_, hasZone := r.q.name.parse(buf, headerLen, n)
	var msg dns.Msg
	if !hasZone || binary.BigEndian.Uint16(buf[4:]) != 1 || msg.Unpack(buf[:n]) != nil || len(msg.Question) != 1 {
		return s.refuse(r, buf, dns.RcodeFormatError)
	}
	request := v.set.updates.Read(buf[:n], &msg, r.q.client().Unmap())
	if request.Waits() && r.via == udp {
		r.later = request
		return 0
	}
	answer, rcode := request.Answer()
	r.count(rcode)
	return copy(buf, answer)
}

// answerLater answers the update in t.r.later from a goroutine, while the thread goes on. i is the
// index of its packet in the batch.
func (t *udpThread) answerLater(i int) {
	request := t.r.later
	t.r.later = nil
	header, to, control := t.headers[i].hdr, t.from[i], t.control[i]
	t.updates.Go(func() {
		answer, rcode := request.Answer()
		t.r.counters.queries[udp][countedType(0)][rcodeIndex[rcode]].Add(1)
		vector := unix.Iovec{Base: &answer[0]}
		vector.SetLen(len(answer))
		header.Name, header.Iov = &to[0], &vector
		if t.wildcard {
			header.Control = &control[0]
			header.SetControllen(leaveFrom(&control, int(header.Controllen)))
		}
		if _, _, errno := unix.Syscall(unix.SYS_SENDMSG, uintptr(t.fd), uintptr(unsafe.Pointer(&header)), 0); errno != 0 {
			t.r.counters.drops[dropSend].Add(1)
		}
	})
}
