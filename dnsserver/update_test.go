package dnsserver

import (
	"bytes"
	"context"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones/transfer"
	"github.com/scloudstack/pharos/zones/update"
)

const (
	updatedZone = "shop.example."
	challenge   = "_acme-challenge." + updatedZone
)

// updateConfig has the key "provider." for challenge, and a key of that name with another secret for another name.
func updateConfig(t testing.TB) update.Config {
	grant := func(name string, key *transfer.Key, text string) update.Grant {
		return update.Grant{Name: name, Key: key, Zones: map[string]string{text: updatedZone}}
	}
	return update.Config{Grants: []update.Grant{
		grant("other", tsigKey(t, dns.HmacSHA256, otherSecret), "other."+updatedZone),
		grant("own", tsigKey(t, dns.HmacSHA256, tsigSecret), challenge),
	}}
}

// updateHandler returns a handler that passes each permitted update to store.
func updateHandler(cfg update.Config, log *slog.Logger, store func(policy.Update)) *update.Handler {
	h := update.New(update.Node{
		Store: func(_ context.Context, u policy.Update) ([]policy.Stamp, error) {
			store(u)
			return nil, nil
		},
		Await: func(context.Context, []policy.Stamp) []policy.NodeID { return nil },
	}, log)
	h.Reconfigure(cfg)
	return h
}

func parsedRecords(lines ...string) (list []dns.RR) {
	for _, line := range lines {
		rr, err := dns.NewRR(line)
		if err != nil {
			panic(err)
		}
		list = append(list, rr)
	}
	return list
}

func newUpdate(lines ...string) *dns.Msg {
	m := new(dns.Msg).SetUpdate(updatedZone)
	m.Insert(parsedRecords(lines...))
	return m
}

func signUpdate(m *dns.Msg, secret string, at time.Time) []byte {
	packet, _, _ := dns.TsigGenerate(m.SetTsig("provider.", dns.HmacSHA256, 300, at.Unix()), secret, "", false)
	return packet
}

// answerUpdate returns the answer to a packet over TCP.
func answerUpdate(h *update.Handler, packet []byte) []byte {
	v := newView(Config{Updates: h}, Data{})
	var from sockaddr
	from.setAddr(netip.IPv6Loopback())
	buf := make([]byte, maxMessage+64)
	return buf[:newResponder(v, tcp).respond(v, buf, copy(buf[:maxMessage], packet), &from)]
}

func TestRefusedUpdates(t *testing.T) {
	const valid = challenge + " TXT a"
	signed := func(m *dns.Msg) []byte { return signUpdate(m, tsigSecret, time.Now()) }
	with := func(change func(*dns.Msg)) []byte {
		m := newUpdate(valid)
		change(m)
		return signed(m)
	}
	unsigned, _ := newUpdate(valid).Pack()
	sha1, _, _ := dns.TsigGenerate(newUpdate(valid).SetTsig("provider.", dns.HmacSHA1, 300, time.Now().Unix()), tsigSecret, "", false)
	for _, test := range []struct {
		reason string
		packet []byte
		rcode  int
	}{
		{"no TSIG signature", unsigned, dns.RcodeRefused},
		{"found the algorithm hmac-sha1 for the key provider., expected hmac-sha256", sha1, dns.RcodeNotAuth},
		{"compare the secrets", signUpdate(newUpdate(valid), "d3Jvbmc=", time.Now()), dns.RcodeNotAuth},
		{"compare the clocks", signUpdate(newUpdate(valid), tsigSecret, time.Now().Add(-time.Hour)), dns.RcodeNotAuth},
		{"found the name other.shop.example., expected one in dns.updates.own.txt", signed(newUpdate(valid, "other."+updatedZone+" TXT a")), dns.RcodeRefused},
		{"found the name x." + challenge, signed(newUpdate("x." + valid)), dns.RcodeRefused},
		{"found the type CNAME", signed(newUpdate(challenge + " CNAME evil.example.")), dns.RcodeRefused},
		{"found the type ANY", with(func(m *dns.Msg) { m.RemoveName(parsedRecords(valid)) }), dns.RcodeRefused},
		{"not a single string", signed(newUpdate(valid + " b")), dns.RcodeRefused},
		{"found the zone example.", with(func(m *dns.Msg) { m.Question[0].Name = "example." }), dns.RcodeRefused},
		{"prerequisites", with(func(m *dns.Msg) { m.NameUsed(parsedRecords(valid)) }), dns.RcodeRefused},
		{"found 0 changes", signed(newUpdate()), dns.RcodeRefused},
		{"this node is exposed", signed(newUpdate(valid)), dns.RcodeRefused},
	} {
		t.Run(test.reason, func(t *testing.T) {
			var log bytes.Buffer
			cfg := updateConfig(t)
			cfg.Exposed = test.reason == "this node is exposed"
			h := updateHandler(cfg, slog.New(slog.NewTextHandler(&log, nil)), func(u policy.Update) { t.Errorf("stored %v", u) })
			var answer dns.Msg
			if err := answer.Unpack(answerUpdate(h, test.packet)); err != nil || answer.Rcode != test.rcode || answer.Opcode != dns.OpcodeUpdate {
				t.Errorf("the answer (%v):\n%v", err, &answer)
			}
			if !strings.Contains(log.String(), test.reason) {
				t.Errorf("the log: %s", &log)
			}
		})
	}
}

// An update that waits must not block the thread of its socket, and its answer must leave from the
// address that the client has used.
func TestUpdateOverUDP(t *testing.T) {
	stored, release := make(chan policy.Update), make(chan struct{})
	h := updateHandler(updateConfig(t), slog.New(slog.DiscardHandler), func(u policy.Update) {
		stored <- u
		<-release
	})
	s := serve(t, Config{Listen: []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:0")}, Threads: 1, Updates: h}, smallData(t))
	at := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.2"), s.Addrs()[0].Port())
	m := new(dns.Msg).SetUpdate(updatedZone)
	m.RemoveRRset(parsedRecords(challenge + " TXT any"))
	m.Insert(parsedRecords(strings.ToUpper(challenge) + ` TXT "a\"\255"`))
	m.Remove(parsedRecords(challenge + " TXT b"))
	m.SetTsig("provider.", dns.HmacSHA256, 300, time.Now().Unix())
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		client := dns.Client{TsigSecret: map[string]string{"provider.": tsigSecret}, Timeout: time.Minute}
		if answer, _, err := client.Exchange(m, at.String()); err != nil || answer.Rcode != dns.RcodeSuccess || answer.IsTsig() == nil {
			t.Errorf("the answer (%v):\n%v", err, answer)
		}
	}()
	want := policy.Update{Key: "own", Changes: []policy.TextChange{
		{Action: policy.DeleteTexts, Name: challenge},
		{Action: policy.AddText, Name: challenge, Value: "a\"\xff"},
		{Action: policy.DeleteText, Name: challenge, Value: "b"},
	}}
	if diff := cmp.Diff(want, <-stored); diff != "" {
		t.Error(diff)
	}
	if err := exchange(at); err != nil {
		t.Errorf("a query while the update waits: %v", err)
	}
	close(release)
	<-answered
}

// FuzzUpdate sends a packet as it is, and then signed with a key. Only the second may store
// anything: TXT values at the name of that key. No seed has a valid signature.
func FuzzUpdate(f *testing.F) {
	removal := newUpdate()
	removal.RemoveRRset(parsedRecords(challenge + " TXT a"))
	removal.Remove(parsedRecords(challenge + " TXT a"))
	for _, m := range []*dns.Msg{newUpdate(challenge + " TXT a"), newUpdate("other."+updatedZone+" TXT a", challenge+" A 192.0.2.1"), removal} {
		packet, _ := m.Pack()
		f.Add(packet)
		f.Add(signUpdate(m, "d3Jvbmc=", time.Now()))
	}
	cfg, log := updateConfig(f), slog.New(slog.DiscardHandler)
	f.Fuzz(func(t *testing.T, packet []byte) {
		answer := answerUpdate(updateHandler(cfg, log, func(u policy.Update) { t.Errorf("stored without a key: %v", u) }), packet)
		if len(answer) > 0 && (isUpdate(answer) && answer[3]&0xF == dns.RcodeSuccess || new(dns.Msg).Unpack(answer) != nil) {
			t.Errorf("the answer without a key: %x", answer)
		}
		var m dns.Msg
		if m.Unpack(packet) != nil {
			return
		}
		answerUpdate(updateHandler(cfg, log, func(u policy.Update) {
			if u.Key != "own" || len(u.Changes) != len(m.Ns) || len(m.Answer) > 0 {
				t.Fatalf("stored %v for\n%v", u, &m)
			}
			for i, c := range u.Changes {
				if h := m.Ns[i].Header(); c.Name != challenge || len(c.Value) > 255 || h.Rrtype != dns.TypeTXT || !strings.EqualFold(h.Name, challenge) {
					t.Errorf("stored %v for %v", c, m.Ns[i])
				}
			}
		}), signUpdate(m.Copy(), tsigSecret, time.Now()))
	})
}
