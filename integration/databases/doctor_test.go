package databases

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"unicode/utf8"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/internal/doctor"
	"github.com/scloudstack/pharos/store/storetest"
)

// examinedConfig has a node on each database host, and the services of the host edge.
const examinedConfig = `
sites:
  city-a: {metro: city}
  city-b: {metro: city}
  remote: {metro: far, role: standby}
nodes:
  city-a: {site: city-a, address: 10.2.0.1, roles: [dns, probe, replicate, plan], public_key: "KEY-city-a"}
  city-b: {site: city-b, address: 10.2.0.2, roles: [dns, probe, plan], public_key: "KEY-city-b"}
  remote: {site: remote, address: 10.2.0.3, roles: [dns, probe, plan], public_key: "KEY-remote"}
cluster: {name: shop, keys_file: gossip.keys}
links:
  ab: {between: [city-a, city-b], kind: leased-line}
  ar: {between: [city-a, remote], kind: leased-line}
  br: {between: [city-b, remote], kind: leased-line}
dns: {listen: ["{address}:53"], zones: [{name: shop.example., file: shop.zone}]}
alarms:
  receivers:
    chat: {webhook: "http://10.2.0.4:80/hook"}
    pager: {exec: [/bin/true]}
services:
  shop:
    names: [www.shop.example.]
    steer: failover
    endpoints: [{site: city-a, address: 192.0.2.1, check_address: 10.2.0.4}, {site: remote, address: 192.0.2.3, check_address: 10.1.0.4}]
    check: {http: {url: "http://{address}/healthz"}, interval: 3s, timeout: 2s}
    needs: {databases: [shopdb]}
databases:
  shopdb:
    engine: postgresql
    synchronous: true
    credentials_file: shopdb.credentials
    rebuild: [/usr/bin/env, "REBUILD_SETTINGS=SERVERS/{site}.rebuild", SERVERS/rebuild-postgresql]
    members: [{site: city-a, address: 10.2.0.1}, {site: city-b, address: 10.2.0.2}, {site: remote, address: 10.2.0.3}]
stores:
  files: {site: city-a, s3: {endpoint: "http://10.2.0.4:9000", bucket: BUCKET, credentials_file: s3.key}}
  vault: {node: city-a, dir: VAULT}
encryption: {key_file: recovery.key}
datasets:
  uploads: {from: files/uploads/, to: [files/copy/], incremental: hourly}
  shopdb: {from: {database: shopdb}, to: vault, incremental: daily}
plans:
  to-remote: {from: [city-a, city-b], to: remote, services: [shop]}
`

const examinedZone = "$TTL 60\n@ SOA ns hostmaster 1 3600 600 86400 60\n@ NS ns\nns A 10.2.0.1\n"

// examined is a deployment that works. The node city-a runs as the user postgres, and the doctor as root.
type examined struct {
	postgres
	files    map[string]string
	nodes    map[string]*testkit.Node
	notified atomic.Int32 // requests to the chat
}

func newExamined(t *testing.T) *examined {
	e := &examined{postgres: newPostgres(t, newNetwork(t)), nodes: map[string]*testkit.Node{}}
	e.create()
	e.sql("city-a", "CREATE ROLE pharos_backup LOGIN REPLICATION; GRANT pg_read_all_stats TO pharos_backup")
	s3 := storetest.StartServer(t)
	e.serveEdge(s3.URL, s3.WithoutConditions(t))
	e.run("city-a", "mkdir", "vault", "nodes", "nodes/city-a")
	e.install("../../deploy/databases/rebuild-postgresql", testkit.Program(t))
	replace := []string{"SERVERS", e.dir, "VAULT", e.dir + "/vault", "BUCKET", s3.Settings(t, "files").Bucket}
	for _, site := range sites {
		e.sql(site, "ALTER SYSTEM SET max_slot_wal_keep_size = '1GB'; SELECT pg_reload_conf()")
		e.write(site+".rebuild", fmt.Sprintf("bin=%s\ndata=%s/%s\nconfig=$data/postgresql.conf\nstart=false\nstop=false\n", e.programs, e.dir, site))
		e.nodes[site] = testkit.NewNode(t, e.network.hosts[site], e.dir+"/nodes", site)
		replace = append(replace, "KEY-"+site, e.nodes[site].NewKey())
	}
	e.files = map[string]string{
		"pharos.yaml": strings.NewReplacer(replace...).Replace(examinedConfig), "shop.zone": examinedZone,
		"gossip.keys": testkit.NewGossipKey(), "s3.key": storetest.AccessKey + " " + storetest.SecretKey, "recovery.key": testkit.NewRecoveryKey(),
		"shopdb.credentials": "monitor pharos x\nadmin pharos_admin x\nbackup pharos_backup x\n",
	}
	e.writeFiles(e.dir+"/nodes", e.files)
	for _, site := range sites[1:] { // they run as root, which can't read the files of other users without its capabilities
		dir := testkit.ShortDir(t)
		testkit.WriteFiles(t, dir, e.files)
		if err := os.Rename(e.nodes[site].DataDir, dir+"/"+site); err != nil {
			t.Fatal(err)
		}
		e.nodes[site] = testkit.NewNode(t, e.network.hosts[site], dir, site)
	}
	// The user postgres may not be able to enter the repository.
	e.nodes["city-a"].Wrapper = []string{
		"setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "--inh-caps=+net_bind_service", "--ambient-caps=+net_bind_service",
		"--pdeathsig=KILL", "sh", "-c", `shift; exec "$0" "$@"`, e.dir + "/" + filepath.Base(testkit.Program(t)),
	}
	return e
}

func (e *examined) install(programs ...string) {
	if out, err := exec.Command("install", append(programs, e.dir)...).CombinedOutput(); err != nil {
		e.t.Fatal(err, string(out))
	}
}

func (e *examined) writeFiles(dir string, files map[string]string) {
	testkit.WriteFiles(e.t, dir, files)
	for _, name := range append(slices.Collect(maps.Keys(files)), ".") {
		if err := os.Chown(filepath.Join(dir, name), int(e.owner.Uid), int(e.owner.Gid)); err != nil {
			e.t.Fatal(err)
		}
	}
}

// serveEdge starts the balancers, the chat, the parent zone and the ways to the S3 servers.
func (e *examined) serveEdge(s3, withoutConditions string) {
	listen := func(address string) net.Listener {
		l, err := e.network.hosts["edge"].Listen("tcp", address)
		if err != nil {
			e.t.Fatal(err)
		}
		e.t.Cleanup(func() { _ = l.Close() })
		return l
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/healthz", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("/hook", func(http.ResponseWriter, *http.Request) { e.notified.Add(1) })
	web := &http.Server{Handler: mux}
	e.t.Cleanup(func() { _ = web.Close() })
	go web.Serve(listen(":80"))
	go relay(listen(":9000"), s3)
	go relay(listen(":9001"), withoutConditions)

	conn, err := e.network.hosts["edge"].ListenPacket("udp", "10.2.0.4:53")
	if err != nil {
		e.t.Fatal(err)
	}
	e.t.Cleanup(func() { _ = conn.Close() })
	go dns.ActivateAndServe(nil, conn, dns.HandlerFunc(answerAsParent))
}

func relay(l net.Listener, url string) {
	for from, err := l.Accept(); err == nil; from, err = l.Accept() {
		if to, err := net.Dial("tcp", strings.TrimPrefix(url, "http://")); err == nil {
			go func() { _, _ = io.Copy(to, from); to.Close() }()
			go func() { _, _ = io.Copy(from, to); from.Close() }()
		}
	}
}

// answerAsParent is both the resolver and the server of example.
func answerAsParent(w dns.ResponseWriter, q *dns.Msg) {
	m := new(dns.Msg).SetReply(q)
	m.Authoritative = q.Question[0].Qtype == dns.TypeDS // the parent owns these records
	record := func(text string) []dns.RR { rr, _ := dns.NewRR(text); return []dns.RR{rr} }
	switch q.Question[0].Name + dns.TypeToString[q.Question[0].Qtype] {
	case "example.NS":
		m.Answer = record("example. NS a.example.")
	case "a.example.A":
		m.Answer = record("a.example. A 10.2.0.4")
	case "shop.example.NS":
		m.Ns, m.Extra = record("shop.example. NS ns.shop.example."), record("ns.shop.example. A 10.2.0.1")
	}
	_ = w.WriteMsg(m)
}

// doctor runs the command on the host of city-a, with the files in dir.
func (e *examined) doctor(dir string, args ...string) (string, error) {
	return e.nodes["city-a"].Run(append([]string{"doctor", "--call-rebuild", "--config", dir + "/pharos.yaml", "--node", "city-a", "--resolver", "10.2.0.4"}, args...)...)
}

// findings returns the findings with a result as lines.
func (e *examined) findings(dir string, args ...string) map[doctor.Result][]string {
	e.t.Helper()
	out, err := e.doctor(dir, append([]string{"-o", "json", "--timeout", "20s"}, args...)...)
	var report doctor.Report
	if json.Unmarshal([]byte(out), &report) != nil || report.Node == "" || report.Good != (err == nil) {
		e.t.Fatalf("found %v, expected a report and its exit code:\n%s", err, out)
	}
	lines := map[doctor.Result][]string{}
	for _, f := range report.Findings {
		if f.Result == doctor.Failed && f.Remedy == "" {
			e.t.Errorf("no remedy for %+v", f)
		}
		lines[f.Result] = append(lines[f.Result], fmt.Sprintf("%s: %s: %s → %s", f.Subject, f.Object, f.Text, f.Remedy))
	}
	return lines
}

// mistake is planted in a copy of the files, or in the deployment.
type mistake struct {
	name           string
	file, old, new string                           // replaces a text, or the whole file if old is ""
	plant          func(dir string) (repair func()) // repair may be nil
	named          string                           // the subject, then a line for each failure with its words, all separated by " … "
}

func (e *examined) plant(m mistake) {
	e.t.Helper()
	files, dir := maps.Clone(e.files), filepath.Join(e.dir, strings.ReplaceAll(m.name, " ", "-"))
	if m.old != "" {
		files[m.file] = strings.Replace(files[m.file], m.old, m.new, 1)
	} else if m.file != "" {
		files[m.file] = m.new
	}
	e.writeFiles(dir, files)
	if m.plant != nil {
		if repair := m.plant(dir); repair != nil {
			defer repair()
		}
	}
	subject, _, _ := strings.Cut(m.named, " … ")
	args := []string{subject}
	if strings.Contains(m.named, "no answer") {
		args = append(args, "--timeout", "3s")
	}
	found := e.findings(dir, args...)[doctor.Failed]
	for expected := range strings.SplitSeq(m.named, "\n") {
		names := func(line string) bool {
			return !slices.ContainsFunc(strings.Split(expected, " … "), func(part string) bool { return !strings.Contains(line, part) })
		}
		if !slices.ContainsFunc(found, names) {
			e.t.Errorf("%s: found %q, expected %s", m.name, found, expected)
		}
	}
}

func (e *examined) must(err error) func() {
	if err != nil {
		e.t.Fatal(err)
	}
	return nil
}

func (e *examined) mistakesBeforeTheStart() []mistake {
	const yaml = "pharos.yaml"
	sql := func(wrong, right string) func(string) func() {
		return func(string) func() {
			e.sql("city-a", wrong)
			return func() { e.sql("city-a", right) }
		}
	}
	return []mistake{
		{"missing program", yaml, `{http: {url: "http://{address}/healthz"}`, "{exec: {argv: [/no/check]}", nil, "configuration … /no/check"},
		{name: "open secret", plant: func(dir string) func() { return e.must(os.Chmod(dir+"/gossip.keys", 0o644)) }, named: "keys … gossip keys … mode 0644"},
		{name: "key of root", plant: func(dir string) func() { return e.must(os.Chown(dir+"/recovery.key", 0, 0)) }, named: "keys … recovery key … permission denied"},
		{"another node key", yaml, "nodes:", "node: {key_file: other.key}\nnodes:", func(dir string) func() {
			e.writeFiles(dir, map[string]string{"other.key": "ed25519-seed:" + strings.Repeat("A", 43) + "="})
			return nil
		}, "keys … is not nodes.city-a.public_key"},
		{"taken port", yaml, "keys_file:", "port: 5432, keys_file:", nil, "ports … 10.2.0.1:5432/tcp … another program"},
		{"address of another host", yaml, "address: 10.2.0.1, roles", "address: 10.2.0.9, roles", nil, "ports … 10.2.0.9 … add the address"},
		{"wrong glue", "shop.zone", "10.2.0.1", "10.2.0.2", nil, "delegation … 10.2.0.2 in the zone, 10.2.0.1 at the parent"},
		{"no delegation", yaml, "zones: [", "zones: [{name: pay.example., file: shop.zone}, ", nil, "delegation … pay.example … does not delegate"},
		{"wrong path", yaml, "/healthz", "/health", nil, "checks … 404"},
		{"unknown account", "shopdb.credentials", "monitor pharos", "monitor nobody", nil, "databases … (monitor) … login rejected"},
		{"missing account", "shopdb.credentials", "admin pharos_admin x\n", "", nil, "databases … no account for the purpose admin"},
		{"backup without replication", "shopdb.credentials", "pharos_backup", "pharos", nil, "databases … (backup)"},
		{"wrong database port", yaml, "{site: remote, address: 10.2.0.3}", `{site: remote, address: "10.2.0.3:5433"}`, nil, "databases … at remote … unreachable"},
		{name: "missing privilege", plant: sql("REVOKE pg_signal_backend FROM pharos_admin", "GRANT pg_signal_backend TO pharos_admin"), named: "databases … GRANT pg_signal_backend"},
		{name: "wrong setting", plant: sql("ALTER SYSTEM SET wal_keep_size = 0; SELECT pg_reload_conf()",
			"ALTER SYSTEM RESET wal_keep_size; SELECT pg_reload_conf()"), named: "databases … wal_keep_size"},
		{"script not installed", yaml, "/rebuild-postgresql", "/bin/rebuild-postgresql", nil, "rebuild … No such file"},
		{"script for another directory", yaml, "{site}.rebuild", "other.rebuild", func(string) func() {
			e.write("other.rebuild", "bin="+e.programs+"\ndata=/srv/none")
			return nil
		}, "rebuild … must own /srv/none"},
		{"wrong secret", "s3.key", storetest.SecretKey, "wrong", nil, "stores … files … correct the access key"},
		{"missing bucket", yaml, "bucket: ", "bucket: no", nil, "stores … create the bucket"},
		{"no conditional writes", yaml, ":9000", ":9001", nil, "stores … ignores or refuses conditions … run_on"},
		{"directory of root", yaml, e.dir + "/vault", "/opt", nil, "stores … vault … permission denied"},
		{"wrong receiver", yaml, ":80/hook", ":81/hook", nil, "alarms … chat … refused"},
		{"missing pager", yaml, "/bin/true", "/bin/page", nil, "alarms … pager … install /bin/page"},
	}
}

func (e *examined) mistakesOfRunningNodes() []mistake {
	firewall := func(string) func() {
		rules := func(verb string) {
			for _, answers := range []string{"udp sport 862", "tcp sport 53", "udp sport 7946"} {
				e.network.ip(e.network.hosts["city-b"], "rule", verb, "ipproto", answers, "blackhole")
			}
		}
		rules("add")
		return func() { rules("del") }
	}
	return []mistake{
		{"another gossip key", "gossip.keys", "", testkit.NewGossipKey(), nil, "ports … city-b … another gossip key"},
		{"another recovery key", "recovery.key", "", testkit.NewRecoveryKey(), nil, "keys … encrypted with another key"},
		{name: "firewall", plant: firewall, named: "ports … city-b STAMP … no answer … allow udp port 862\n" +
			"city-b DNS … allow tcp port 53\ncity-b gossip … allow udp port 7946"},
		{name: "stopped replica", plant: func(string) func() {
			e.sql("remote", e.statements().stopReplay)
			return nil
		}, named: "plans … to-remote … paused"},
		{name: "stopped node", plant: func(string) func() {
			e.nodes["remote"].Kill()
			return nil
		}, named: "ports … start remote"},
		{name: "wrong clock", plant: e.reflectLate, named: "clocks … remote … ahead"},
	}
}

// reflectLate answers STAMP in place of the node remote, with a clock that is 18 hours ahead: all namespaces share one clock.
func (e *examined) reflectLate(string) func() {
	conn, err := e.network.hosts["remote"].ListenPacket("udp", "10.2.0.3:862")
	e.must(err)
	go func() {
		b := make([]byte, 1500)
		for size, from, err := conn.ReadFrom(b); err == nil; size, from, err = conn.ReadFrom(b) {
			b[5]++
			if b[5] == 0 { // 65,536 seconds
				b[4]++
			}
			copy(b[16:24], b[4:12])
			_, _ = conn.WriteTo(b[:size], from)
		}
	}()
	return func() { _ = conn.Close() }
}

func TestDoctorNamesPlantedMistakes(t *testing.T) {
	tier.System(t)
	e := newExamined(t)
	good := e.dir + "/nodes"
	before := e.findings(good)
	claimsPeer := func(line string) bool {
		return strings.HasPrefix(line, "ports: city-b") || strings.HasPrefix(line, "clocks")
	}
	if len(before[doctor.Failed]) > 0 || slices.ContainsFunc(before[doctor.OK], claimsPeer) || e.notified.Load() > 0 {
		t.Errorf("before the start: %d notifications, and %q", e.notified.Load(), before)
	}
	e.findings(good, "alarms", "--notify")
	if e.notified.Load() != 1 {
		t.Errorf("--notify has sent %d notifications, expected 1", e.notified.Load())
	}
	for _, m := range e.mistakesBeforeTheStart() {
		e.plant(m)
	}

	for _, n := range e.nodes {
		n.Launch()
	}
	for _, n := range e.nodes {
		n.AwaitReady()
	}
	testkit.Eventually(t, func() error { // the nodes meet, measure the lag, and make the first backup
		found := e.findings(good)
		untested := slices.DeleteFunc(found[doctor.NotTested], func(line string) bool { return strings.Contains(line, "--notify") })
		if wrong := append(found[doctor.Failed], untested...); len(wrong) > 0 {
			return fmt.Errorf("in the working deployment: %q", wrong)
		}
		return nil
	})
	for _, m := range e.mistakesOfRunningNodes() {
		e.plant(m)
	}

	out, _ := e.network.hosts["city-a"].Run(t.Context(), "env", "COLUMNS=", testkit.Program(t),
		"doctor", "--data-dir", e.nodes["city-a"].DataDir, "--verbose", "ports", "databases") // the node names its configuration
	if !strings.Contains(out, "city-a is running") || !strings.Contains(out, "remedy") {
		t.Errorf("found %q, expected the failures with their remedies", out)
	}
	for line := range strings.Lines(out) {
		if utf8.RuneCountInString(line) > 100+len("\n") {
			t.Errorf("more than 100 columns: %s", line)
		}
	}
}
