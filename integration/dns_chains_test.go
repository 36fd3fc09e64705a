package integration

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/dnsserver"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/zones"
)

// TestChainsLikePeers compares answers from 150 random zones of CNAMEs and DNAMEs with those of knotd,
// nsd and named. The three end endless and long chains differently, so it is enough to equal one.
func TestChainsLikePeers(t *testing.T) {
	tier.System(t)
	rng := rand.New(rand.NewPCG(1, 2))
	dir := t.TempDir()
	all := make([]*chainZone, 150)
	files := make([]zoneFile, len(all))
	parsed := make([]*zones.Zone, len(all))
	for i := range all {
		z := drawChainZone(rng, i, len(all))
		file := filepath.Join(dir, z.origin+"zone")
		if err := os.WriteFile(file, []byte(z.text), 0o644); err != nil {
			t.Fatal(err)
		}
		var err error
		parsed[i], _, err = zones.ParseFile(z.origin, file, zones.Options{})
		if err != nil {
			t.Fatalf("%v\n%s", err, z.text)
		}
		all[i], files[i] = z, zoneFile{z.origin, file}
	}
	ours := &dnsPeer{t: t, at: serveDNS(t, dnsserver.Config{}, dnsserver.Data{Zones: parsed})[0]}
	peers := []*dnsPeer{{t: t, at: startKnot(t, files)}, {t: t, at: startNSD(t, files)}, {t: t, at: startNamed(t, files)}}

	asked := 0
	for _, z := range all {
		for _, name := range z.questions() {
			for _, typ := range []uint16{dns.TypeA, dns.TypeCNAME, dns.TypeTXT} {
				asked++
				got := chainAnswer(ours.ask(name, typ))
				var want []string
				for _, p := range peers {
					r := p.ask(name, typ)
					r.Answer = dns.Dedup(r.Answer, nil) // knotd and nsd repeat some records of a loop
					want = append(want, chainAnswer(r))
				}
				if !slices.Contains(want, got) {
					t.Errorf("%s %s: found %s\nexpected the answer of knotd: %s\nnsd: %s\nor named: %s\nin the zone\n%s",
						name, dns.Type(typ), got, want[0], want[1], want[2], z.text)
				}
			}
		}
	}
	t.Logf("%d questions", asked)
}

// chainAnswer returns the rcode, the AA flag, the sorted answer and the SOA record of a negative
// answer as text. nsd adds NS records to positive answers: they are left out.
func chainAnswer(m *dns.Msg) string {
	authority := slices.DeleteFunc(slices.Clone(m.Ns), func(rr dns.RR) bool { return rr.Header().Rrtype == dns.TypeNS })
	text := fmt.Sprintf("%s aa=%t", dns.RcodeToString[m.Rcode], m.Authoritative)
	for _, section := range [][]dns.RR{m.Answer, authority} {
		lines := make([]string, len(section))
		for i, rr := range section {
			lines[i] = "\n  " + strings.ToLower(rr.String())
		}
		slices.Sort(lines)
		text += strings.Join(lines, "") + "\n  --"
	}
	return text
}

// chainZone is a random zone.
type chainZone struct {
	origin, text string
	owners       []string
	dnames       []string // those of owners that have a DNAME
}

func chainOrigin(i int) string { return fmt.Sprintf("z%d.example.", i) }

// drawChainZone returns zone i of n.
func drawChainZone(rng *rand.Rand, i, n int) *chainZone {
	z := &chainZone{origin: chainOrigin(i)}
	z.add(z.origin, "SOA ns.invalid. hostmaster.invalid. 1 3600 600 86400 300")
	z.text += z.origin + " 300 NS ns.invalid.\n"
	for range 3 + rng.IntN(8) {
		owner := drawChainName(rng, z.origin)
		below := drawChainName(rng, owner)
		if rng.IntN(5) == 0 {
			owner = "*." + owner
		}
		inZone := drawChainName(rng, z.origin)
		target := []string{
			inZone, inZone, inZone, inZone, z.origin, below, "b.invalid.",
			drawChainName(rng, chainOrigin(rng.IntN(n))),
		}[rng.IntN(8)]
		z.add(owner, []string{"A 192.0.2.1", "CNAME " + target, "CNAME " + target, "DNAME " + target}[rng.IntN(4)])
	}
	// Two DNAMEs that make a name longer in turns, and a chain of up to 20 CNAMEs.
	z.add("p."+z.origin, "DNAME "+drawChainName(rng, "q."+z.origin))
	z.add("q."+z.origin, "DNAME p."+z.origin)
	for i := range rng.IntN(21) {
		z.add(fmt.Sprintf("e%d.%s", i+1, z.origin), fmt.Sprintf("CNAME e%d.%s", i, z.origin))
	}
	z.add("e0."+z.origin, "A 192.0.2.1")
	return z
}

func drawChainName(rng *rand.Rand, below string) string {
	for range 1 + rng.IntN(3) {
		below = string("abcd"[rng.IntN(4)]) + "." + below
	}
	return below
}

// add adds a record unless the owner has one already or a DNAME would have names below it.
func (z *chainZone) add(owner, data string) {
	isDNAME := strings.HasPrefix(data, "DNAME")
	for _, o := range z.owners {
		if o == owner || isDNAME && dns.IsSubDomain(owner, o) || slices.Contains(z.dnames, o) && dns.IsSubDomain(o, owner) {
			return
		}
	}
	if isDNAME && owner[0] == '*' { // undefined, RFC 6672 §3.3
		return
	}
	z.owners = append(z.owners, owner)
	if isDNAME {
		z.dnames = append(z.dnames, owner)
	}
	z.text += owner + " 300 " + data + "\n"
}

// questions returns the names in the zone and three below each.
func (z *chainZone) questions() []string {
	var names []string
	for _, o := range z.owners {
		twice := strings.TrimSuffix(o, z.origin) + o // passes a DNAME to the origin twice
		names = append(names, o, "a."+o, "x.b."+o, "a."+twice)
	}
	slices.Sort(names)
	return slices.Compact(names)
}
