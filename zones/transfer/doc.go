// Package transfer is the primary of ordinary secondaries: AXFR (RFC 5936), IXFR (RFC 1995),
// NOTIFY (RFC 1996) and TSIG (RFC 8945).
//
// A Content is a zone as it is answered now, with the addresses of its steered names. The caller
// chooses a serial for it, and offers both to a Primary, which keeps the differences between the
// versions. The DNS server passes signed queries and requests for transfers to Primary.Read.
//
// Transfers run in the goroutines of their connections. Primary.Run owns those that send NOTIFY.
package transfer
