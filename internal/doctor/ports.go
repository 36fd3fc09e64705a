package doctor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/bgp"
	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy/words"
)

// port is a port of a node.
type port struct {
	purpose, network string
	address          netip.AddrPort
}

func (p port) String() string { return fmt.Sprintf("%s %s/%s", p.purpose, p.address, p.network) }

func (d *doctor) ports() {
	d.ownPorts()
	s := d.Settings
	switch {
	case len(d.peers) == 0:
	case bind(port{network: "udp", address: s.Node.ListenOn(0)}) != nil:
		d.add("other nodes", notTested("they answer only to the address of a node", "run pharos doctor on the host of "+string(s.Node.Name)))
	case cluster.CheckKeysFile(s.Cluster.KeysFile) != nil:
		d.add("other nodes", notTested("this host can't use its gossip keys", "run pharos doctor keys"))
	default:
		for _, p := range d.peers {
			d.startAll(string(p.Name), func(ctx context.Context) []Finding { return d.peerPorts(ctx, p) })
		}
	}
	if s.BGP != nil {
		d.bgpSessions()
	}
}

// portTest asks the server behind a port for an answer.
type portTest struct {
	port
	ask func(context.Context, port) error
}

// portsOf returns the ports of another node, without those of gossip.
func (d *doctor) portsOf(p *peer) []portTest {
	s := d.Settings
	var list []portTest
	if p.stamp != nil {
		list = append(list, portTest{port{"STAMP", "udp", netip.AddrPortFrom(p.Address, s.Cluster.StampPort)}, func(context.Context, port) error {
			_, err := p.stamp()
			return err
		}})
	}
	if p.Roles.DNS && !s.Observe && len(s.Zones) > 0 {
		at := d.listenerOf(p, s.DNS.Listen)
		list = append(list, portTest{port{"DNS", "udp", at}, d.askDNS}, portTest{port{"DNS", "tcp", at}, d.askDNS})
	}
	if len(s.API.Listen) > 0 && !s.IsSecond(p.Node) {
		list = append(list, portTest{port{"API", "tcp", d.listenerOf(p, s.API.Listen)}, d.connect})
	}
	if s.Node.Roles.Replicate && len(s.Replication.Served(string(p.Name)).Stores) > 0 {
		list = append(list, portTest{port{"stores", "tcp", p.StoreAddress()}, d.connect})
	}
	return list
}

// listenerOf returns the address of a peer for the listen addresses of this node. It is invalid if
// they do not include the address of the node.
func (d *doctor) listenerOf(p *peer, listen []netip.AddrPort) netip.AddrPort {
	for _, l := range listen {
		if a := l.Addr(); a == d.Settings.Node.Listen || a == p.Listen || a.IsUnspecified() && a.Is4() == p.Address.Is4() {
			return netip.AddrPortFrom(p.Address, l.Port())
		}
	}
	return netip.AddrPort{}
}

// peerPorts tests the ports of another node. If that does not run, they get one finding together.
func (d *doctor) peerPorts(ctx context.Context, p *peer) []Finding {
	tests := d.portsOf(p)
	answers := words.Each(tests, func(t portTest) chan error {
		answer := make(chan error, 1)
		go func() { answer <- t.ask(ctx, t.port) }()
		return answer
	})
	path := p.path()
	errs := append([]error{path.Stream, path.Datagram}, words.Each(answers, func(answer chan error) error { return <-answer })...)
	tests = slices.Insert(tests, 0, portTest{port: port{"gossip", "tcp", p.GossipAddress()}}, portTest{port: port{"gossip", "udp", p.GossipAddress()}})
	if !slices.Contains(errs, nil) {
		return []Finding{d.absent(p, errs[0]).of(tests[0].String())}
	}
	var found []Finding
	for i, t := range tests {
		switch {
		case !t.address.IsValid():
			found = append(found, notTested("it does not listen on the address of the node", "").of(t.purpose+" over "+t.network))
		case i == 1 && errors.Is(errs[0], cluster.ErrWrongKey):
			found = append(found, notTested("it needs the same gossip key", "").of(t.String()))
		default:
			found = append(found, d.portFinding(p, t.port, errs[i]).of(t.String()))
		}
	}
	found = append(found, d.pathFindings(p, path)...)
	faultless := path.Stream == nil && path.Fault() == cluster.NoPathFault && path.Reverse == cluster.NoPathFault
	if m, known := p.member(); known && m.State != api.Alive && faultless {
		// From here, a firewall that drops all its packets looks the same as a wrong key.
		inbound := cluster.BrokenPath{Source: p.GossipAddress(), Target: d.Settings.Node.GossipAddress(), Fault: cluster.NothingPasses}
		found = append(found, failed("its ports answer, but the running node gets no valid message from it",
			inbound.Remedy()+", and run pharos doctor there. Its public_key, its site and cluster.name must be the same in both configurations"))
	}
	return found
}

// pathFindings returns the faults of gossip that the ports of another node do not show.
func (d *doctor) pathFindings(p *peer, path cluster.Path) (found []Finding) {
	add := func(object string, from, to config.Node, fault cluster.PathFault) {
		broken := cluster.BrokenPath{From: from.Name, To: to.Name, Source: from.GossipAddress(), Target: to.GossipAddress(), Fault: fault}
		found = append(found, failed(broken.Cause(), broken.Remedy()).of(object))
	}
	own := d.Settings.Node
	switch {
	case path.Segment != nil:
		add("large packets", own, p.Node, cluster.SegmentsDropped)
	case path.LargeDatagram != nil:
		add("large packets", own, p.Node, cluster.LargeDatagramsDropped)
	case path.Stream == nil && path.Datagram == nil:
		found = append(found, passed("arrive").of("large packets"))
	}
	if path.Reverse != cluster.NoPathFault {
		add("gossip to this node", p.Node, own, path.Reverse)
	}
	return found
}

// absent returns the finding for a node of which no port answers.
func (d *doctor) absent(p *peer, err error) Finding {
	switch {
	case !errors.Is(err, syscall.ECONNREFUSED):
		return d.portFinding(p, port{"gossip", "tcp", p.GossipAddress()}, err)
	case d.running():
		return failed("connection refused, and no other port answers", fmt.Sprintf("start %s, or correct its address, or open its firewall", p.Name))
	}
	return notTested("its host answers, but the node does not run yet, or a firewall rejects its ports", afterStart)
}

func (d *doctor) portFinding(p *peer, at port, err error) Finding {
	own := d.Settings.Node
	firewall := fmt.Sprintf("allow %s port %d from %s to %s in all firewalls", at.network, at.address.Port(), own.Address, p.Address)
	switch {
	case err == nil:
		return passed("answers")
	case errors.Is(err, cluster.ErrWrongKey):
		return failed("it has another gossip key", "copy the same cluster.keys_file to all nodes, and restart those that had another")
	case at.purpose == "gossip" && (errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)):
		return failed("it closes the connection", fmt.Sprintf("its configuration must have %s for %s and %s for itself, and packets of this host must arrive from that address. "+
			"It also needs the first gossip key of this host",
			own.Address, own.Name, p.GossipAddress()))
	case errors.Is(err, errNotOurs):
		return failed(err, "run pharos doctor there: it lacks the zone, or another DNS server has the port")
	case errors.Is(err, syscall.ECONNREFUSED):
		return failed("connection refused", "run pharos status there to see whether it listens, and "+firewall)
	case timedOut(err) && at.purpose == "API":
		return notTested("no answer, but only operators and Prometheus need this port", "test it from their hosts")
	case timedOut(err):
		return failed("no answer within "+words.Duration(d.Timeout), firewall+", and check that the host is up")
	}
	return failed(err, fmt.Sprintf("check nodes.%s.address and the routes to it, and %s", p.Name, firewall))
}

func timedOut(err error) bool {
	timeout, is := errors.AsType[net.Error](err)
	return is && timeout.Timeout()
}

func (d *doctor) connect(ctx context.Context, to port) error {
	conn, err := (&net.Dialer{Timeout: d.Timeout}).DialContext(ctx, to.network, to.address.String())
	if err == nil {
		conn.Close()
	}
	return err
}

var errNotOurs = errors.New("the answer is not authoritative")

// askDNS asks for the first zone. An open port could belong to a resolver.
func (d *doctor) askDNS(ctx context.Context, to port) error {
	zone := d.Settings.Zones[0].Name
	answer, err := d.askSOA(ctx, to, zone)
	if err == nil && !answer.Authoritative {
		return fmt.Errorf("%w: %s for %s", errNotOurs, dns.RcodeToString[answer.Rcode], zone)
	}
	return err
}

func (d *doctor) askSOA(ctx context.Context, to port, zone string) (answer *dns.Msg, err error) {
	client := dns.Client{Net: to.network, Timeout: d.Timeout}
	err = d.datagrams(ctx, func(ctx context.Context) (err error) {
		answer, _, err = client.ExchangeContext(ctx, new(dns.Msg).SetQuestion(zone, dns.TypeSOA), to.address.String())
		return err
	})
	return answer, err
}

func (d *doctor) bgpSessions() {
	if bgp.OtherDaemonListens() {
		d.add("BGP", Finding{Result: Warning, Text: bgp.OtherDaemonWarning, Remedy: bgp.OtherDaemonRemedy})
	}
	for _, stray := range d.Settings.BGP.StrayReplies() {
		d.add("BGP", Finding{Result: Warning, Text: stray.String(), Remedy: bgp.StrayRepliesRemedy})
	}
	if d.Status.BGP == nil {
		d.add("BGP", notTested("the sessions need the running node", afterStart))
		return
	}
	for _, p := range d.Status.BGP.Peers {
		remedy := "allow tcp port 179, and compare the ASN and the password with those of the router"
		if p.LastError != "" { // it names the setting, which may be another
			remedy = "correct that cause; the log of the router may have details"
		}
		f := passed("the session is established")
		switch {
		case !p.Up:
			f = failed("the session is down"+words.Prefix(": ", p.LastError), remedy)
		case !p.FlappingSince.IsZero():
			f = failed("the session is flapping"+words.Prefix(": ", p.LastError), remedy)
		}
		d.add("BGP "+p.Address.String(), f)
	}
}
