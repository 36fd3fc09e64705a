package dnsserver

import (
	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/zones/transfer"
)

func isTransfer(qtype uint16) bool { return qtype == dns.TypeAXFR || qtype == dns.TypeIXFR }

// secondary answers the signed query, or the request for a transfer, in buf[:n]. Over TCP it
// sends a transfer itself, and returns 0.
func (s *slowPath) secondary(r *responder, v *view, buf []byte, n int) int {
	q := &r.q
	var query dns.Msg
	if err := query.Unpack(buf[:n]); err != nil {
		return s.finish(r, v, buf, dns.RcodeFormatError, 0)
	}
	request, rcode := v.set.primary.Read(buf[:n], &query, q.client().Unmap().WithZone(""))
	if rcode == dns.RcodeSuccess && isTransfer(q.qtype) && q.qclass == dns.ClassINET {
		var t *transfer.Transfer
		if t, rcode = request.Transfer(r.via == tcp); t != nil {
			return s.transfer(r, v, buf, t)
		}
	}
	if rcode != dns.RcodeSuccess {
		n = s.finish(r, v, buf, rcode, 0)
	} else {
		q.limit -= request.SignatureSize()
		n = s.answer(r, v, buf)
	}
	return copy(buf, request.Sign(buf[:n]))
}

// transfer sends an accepted transfer. Over UDP that is a single message, which it leaves in buf.
func (s *slowPath) transfer(r *responder, v *view, buf []byte, t *transfer.Transfer) int {
	n := s.finish(r, v, buf, dns.RcodeSuccess, flagAA)
	head, opt := buf[:r.q.end], buf[r.q.end:n]
	if r.via == tcp {
		if err := t.Send(head, opt, r.stream.send); err != nil {
			r.stream.conn.Close()
		}
		return 0
	}
	_ = t.Send(head, opt, func(msg []byte) error { // a SOA record always fits into a message
		if len(msg)-len(opt) > r.q.limit {
			buf[2] |= flagTC
		} else {
			n = copy(buf, msg)
		}
		return nil
	})
	return n
}
