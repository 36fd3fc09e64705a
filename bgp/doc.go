// Package bgp announces service addresses (VIPs) to core routers and keeps these addresses on the
// host's loopback interface.
//
// Input is the complete list of routes (Speaker.Set) and the configuration (Speaker.Reconfigure).
// Output is Speaker.Status: the sessions and the VIPs, with the reason for each fault. Nothing is
// read from the routers: routes that they send are counted and rejected.
//
//	speaker := bgp.New(bgp.Config{
//		ASN:     65010,
//		Address: netip.MustParseAddr("10.1.0.5"),
//		Peers:   []bgp.Peer{{Address: netip.MustParseAddr("10.1.0.1"), ASN: 65000, Password: secret}},
//	}, log, registry)
//	speaker.Set([]bgp.Route{{VIP: netip.MustParseAddr("203.0.113.30"), State: bgp.Announced}})
//	err := speaker.Run(ctx) // returns about 2 s after ctx ends: see Run
//
// # Steps of a withdrawal
//
// Traffic must leave a VIP before its route does. The speaker therefore withdraws each route in
// steps, whatever the cause: low preference, then 1 s later no route. The address of a VIP that is
// no longer in the list goes another second later. Callers only state the result that they want.
//
// A VIP in state Withdrawn keeps its address, so that health checks can reach it before it is
// announced. If an address can't be added to the host, its route is withdrawn at once, and
// VIPStatus.Error has the command that adds it.
//
// # Goroutines
//
// Run owns all goroutines, sockets and timers, and ends them before it returns. The other methods
// may be called from any goroutine, also before Run. gobgp.go is the only file that uses GoBGP's
// server. BFD uses only its packet format: see docs/adr/0038.
package bgp
