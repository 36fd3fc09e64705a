package doctor

import (
	"fmt"
	"net"
	"testing"
)

func TestOwnPorts(t *testing.T) {
	t.Parallel()
	in := withZone(t)
	at := in.Settings.DNS.Listen[0]
	l, err := net.Listen("tcp", at.String())
	must(t, err)
	defer l.Close()
	expect(t, in, "ports",
		row{fmt.Sprintf("own DNS %s/udp", at), OK, "is free", ""},
		row{fmt.Sprintf("own DNS %s/tcp", at), Failed, "another program has the port", fmt.Sprintf("stop that program (ss -lnp --tcp sport = %d)...", at.Port())})
}
