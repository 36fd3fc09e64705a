package doctor

import (
	"os"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
)

// expectPeer expects that the gossip ports of the node a pass, followed by the rows of its peer.
func expectPeer(t *testing.T, in Input, want ...row) {
	t.Helper()
	own := []row{{"own gossip 127.0.0.1:.../tcp", OK, "...", ""}, {"own gossip 127.0.0.1:.../udp", OK, "...", ""}}
	expect(t, in, "ports", append(own, want...)...)
}

const peerTCP, peerUDP = "b gossip 127.0.0.2:.../tcp", "b gossip 127.0.0.2:.../udp"

func TestPortsOfARunningPeer(t *testing.T) {
	t.Parallel()
	f := newPair(t)
	f.start("b")
	in := f.start("a")
	testkit.Eventually(t, func() error { // the nodes must connect first
		return compare(t.Context(), in, "ports",
			row{"own gossip .../tcp", OK, "this host has the address", ""}, row{"own gossip .../udp", OK, "this host has the address", ""},
			row{peerTCP, OK, "answers", ""}, row{peerUDP, OK, "answers", ""}, row{"b large packets", OK, "arrive", ""})
	})
}

func TestStoppedPeerFailsOnlyBesideARunningNode(t *testing.T) {
	t.Parallel()
	expectPeer(t, newPair(t).input("a"), row{peerTCP, NotTested, "its host answers, but the node does not run yet...", afterStart})
	expectPeer(t, newPair(t).start("a"),
		row{peerTCP, Failed, "connection refused, and no other port answers", "start b, or correct its address, or open its firewall"})
}

func TestPeersAreNotTestedWithoutGossipKeys(t *testing.T) {
	t.Parallel()
	f := newPair(t)
	must(t, os.Remove(f.path("gossip.keys")))
	expectPeer(t, f.input("a"), row{"other nodes", NotTested, "this host can't use its gossip keys", "run pharos doctor keys"})
}
