package backup

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// marker is a part of every secret. Its letters are valid in base64 and in the keys of age.
const marker = "ZEPHYR"

var (
	markedText = strings.Repeat(marker, 7)
	markedKey  = markedText + "A="                     // 32 bytes
	markedDER  = "MC4CAQAwBQYDK2VwBCIEIA" + markedText // an Ed25519 key in PKCS #8
	markedPEM  = "-----BEGIN PRIVATE KEY-----\n" + markedDER + "\n-----END PRIVATE KEY-----\n"
	markedAge  = "AGE-SECRET-KEY-1" + markedText + marker + "QQQQA6SM9S"
)

// secretFile is a file with a secret. In its texts, {pg}, {my} and {web} stand for the addresses of the servers.
type secretFile struct {
	key, name string // the key of the configuration as docs/config.md has it, and the file that it names
	good      string
	malformed []string // the node also runs with the first, unless it stops the start
	stops     bool
	problem   string // shows that the node has read the first malformed text; "": the name of the file
}

var secretFiles = []secretFile{
	{key: "node.key_file", name: "data/node.key", good: "ed25519-seed:" + markedKey, malformed: []string{markedKey, "ed25519-seed:!" + markedKey}, stops: true},
	{key: "cluster.keys_file", name: "gossip.keys", good: markedKey, malformed: []string{"key = " + markedKey}, stops: true},
	{key: "api.tls.key_file", name: "api.key", good: markedPEM, malformed: []string{strings.Replace(markedPEM, "MC4C", "AAAA", 1)}, stops: true},
	{key: "api.tokens_file", name: "tokens", good: markedText + " admin ann", stops: true, malformed: []string{
		"the-token-of-the-dashboard " + markedText + " read",
		"the-token-of-the-dashboard read " + markedText + "\nthe-token-of-the-monitoring read " + markedText,
		markedText + " read ann\x00" + markedText,
		markedText + " read ann " + markedText,
	}},
	{key: "dns.zones.dnssec.keys", name: "zone.private", good: "PrivateKey: " + markedKey, malformed: []string{"PrivateKey: !" + markedKey}},
	{key: "check.tls.key_file", name: "check.key", good: markedPEM, malformed: []string{markedDER}, problem: "PEM data in key input"},
	{key: "bgp.sites.NAME.peers.password_file", name: "bgp.key", good: marker, malformed: []string{markedText + markedText}},
	{
		key: "dns.secondaries.NAME.tsig_file", name: "provider.key", good: `key provider { algorithm hmac-sha256; secret "` + markedKey + `"; };`,
		malformed: []string{"hmac-sha256:provider:" + markedKey, "key provider { algorithm " + markedKey + "; secret hmac-sha256; };"},
	},
	{
		key: "dns.updates.NAME.tsig_file", name: "acme.key", good: `key acme { algorithm hmac-sha256; secret "` + markedKey + `"; };`,
		malformed: []string{"hmac-sha256:acme:" + markedKey},
	},
	{key: "alarms.URL.url_file", name: "webhook.url", good: "http://{web}/hook/" + markedText, malformed: []string{"http://{web}:x/" + marker}},
	{key: "stores.NAME.s3.credentials_file", name: "s3.key", good: "pharos " + markedText, malformed: []string{"key: pharos secret: " + marker}},
	{key: "encryption.key_file", name: "recovery.key", good: markedAge, malformed: []string{" " + markedAge}},
	{
		key: "databases.NAME.credentials_file", name: "ledger.credentials", good: "monitor nobody " + marker,
		malformed: []string{"nobody:" + marker, "monitor nobody x\noptions " + marker + "=x"}, problem: "ledger.credentials:1:",
	},
	{
		key: "databases.NAME.members.dsn_file", name: "pg.dsn", good: "host={pg} user=nobody password = " + marker,
		malformed: []string{"host={pg} password = " + marker + " port=x"}, problem: "invalid dsn_file: invalid port",
	},
	{
		key: "databases.NAME.members.backup_dsn_file", name: "pg-backup.dsn",
		good:      "postgresql://pharos_backup@/postgres?host={pg}&password=" + marker + "&sslpassword=" + marker,
		malformed: []string{"postgresql://pharos_backup:a@" + marker + "@/postgres"}, problem: "%40 for @",
	},
	{
		key: "databases.NAME.members.admin_dsn_file", name: "pg-admin.dsn", good: "host={pg} user=no_admin password='" + marker + "'",
		malformed: []string{"host={pg} user= password=" + marker}, problem: "in the value of user",
	},
	{
		key: "databases.NAME.members.compare_dsn_file", name: "pg.dsn", good: "host={pg} user=nobody password = " + marker,
		malformed: []string{"host={pg} password = " + marker + " port=x"}, problem: "invalid port",
	},
	{
		key: "databases.NAME.members.backup_dsn_file", name: "my.dsn", good: "pharos_backup:" + marker + "@unix({my})/",
		malformed: []string{"pharos_backup:" + marker + "/x@unix({my})"}, problem: "expected one line such as pharos:PASSWORD",
	},
}

// inlineSecrets are the keys whose values have the marker in secretsConfig, each with a mistake in such a value.
var inlineSecrets = map[string]string{
	"alarms.webhook":                     `alarms: {webhook: "chat.example/{marker}"}`,
	"alarms.heartbeat":                   `alarms: {heartbeat: "https://ann:{marker}@chat.example/{marker}"}`,
	"alarms.receivers.NAME.webhook":      `alarms: {receivers: {a: {webhook: "chat.example/{marker}"}}}`,
	"alarms.receivers.NAME.slack":        `alarms: {receivers: {a: {slack: "https://chat.example/{marker}"}}}`,
	"alarms.receivers.NAME.alertmanager": `alarms: {receivers: {a: {alertmanager: "https://ann:{marker}@alerts.example"}}}`,
	"stores.NAME.s3.endpoint":            `stores: {s: {s3: {endpoint: "https://ann:{marker}/x@s3.example", bucket: b, credentials_file: s3.key}}}`,
	"check.http.url":                     `sites: {a: {requires: {r: {address: 192.0.2.1, http: {url: "htp://{address}/?token={marker}"}}}}}`,
	"check.http.headers":                 `sites: {a: {requires: {r: {address: 192.0.2.1, http: {url: "http://{address}/", headers: {Authorization: "{marker}\n"}}}}}}`,
	"check.tcp.send":                     `sites: {a: {requires: {r: {address: 192.0.2.1, tcp: {port: 1, send: ["{marker}"]}}}}}`,
}

// publicKeys are the keys that look as if they could have a secret, but have none.
var publicKeys = strings.Fields(`include nodes.NAME.public_key api.socket api.tls.cert_file api.tls.client_ca_file dns.version dns.server_id
	dns.nsid dns.zones.file check.http.host check.tls.server_name check.tls.ca_file check.tls.cert_file check.dns.answer check.exec.argv
	stores.NAME.s3.bucket stores.NAME.s3.profile stores.NAME.s3.region stores.NAME.s3.ca_file`)

const secretsConfig = `
cluster: {keys_file: gossip.keys}
sites: {a: {metro: a}, b: {metro: b, role: standby}}
nodes:
  a1: {site: a, address: 127.0.0.1, public_key: "{public}", roles: [dns, probe, bgp, replicate, plan]}
  b1: {site: b, address: 127.0.0.2, public_key: "{peer}", roles: [probe, plan]}
api: {listen: ["{address}:8443"], tls: {cert_file: node.crt, key_file: api.key}, tokens_file: tokens}
dns: {listen: ["127.0.0.1:53"], secondaries: {provider: {addresses: 127.0.0.53, tsig_file: provider.key}}, zones: [{name: shop.example., secondaries: provider, file: shop.zone, dnssec: {keys: [zone]}}],
  updates: {acme: {tsig_file: acme.key, txt: _acme-challenge.shop.example.}}}
bgp: {asn: 65010, vips: [192.0.2.1], sites: {a: {peers: [{address: 127.0.0.179, asn: 65000, password_file: bgp.key, bfd: off}]}}}
alarms: {webhook: {url_file: webhook.url}, heartbeat: "http://{web}/beat/{marker}", exec: [{bin}/hook], receivers: {chat: {slack: {url_file: webhook.url}}}}
services:
  shop:
    names: [www.shop.example.]
    endpoints: [{site: a, address: 192.0.2.1, check_address: 127.0.0.1}, {site: b, address: 192.0.2.2, check_address: 127.0.0.2}]
    check: {http: {url: "http://{web}/?token={marker}", headers: {Authorization: {marker}}}}
    needs: {databases: [orders]}
  queue:
    names: [queue.shop.example.]
    endpoints: [{site: a, address: 127.0.0.1}]
    check: {tcp: {port: 1, send: AUTH {marker}, tls: {cert_file: node.crt, key_file: check.key}}}
  cache: {names: [cache.shop.example.], endpoints: [{site: a, address: 127.0.0.1}], check: {exec: {argv: [{bin}/hook]}}}
encryption: {key_file: recovery.key}
stores:
  vault: {dir: vault}
  bucket: {s3: {endpoint: "http://{web}", bucket: copies, credentials_file: s3.key}}
datasets:
  photos: {from: bucket, to: vault/photos}
  vms: {from: {node: a1, path: images}, to: vault, pre: [{bin}/hook]}
  orders: {from: {database: orders}, to: vault}
  stock: {from: {database: stock}, to: vault}
databases:
  orders:
    engine: postgresql
    members:
      - {site: a, dsn_file: pg.dsn, backup_dsn_file: pg-backup.dsn, admin_dsn_file: pg-admin.dsn, compare_dsn_file: pg.dsn}
      - {site: b, dsn_file: pg.dsn, admin_dsn_file: pg-admin.dsn, compare_dsn_file: pg.dsn}
  ledger: {engine: postgresql, members: [{site: a, address: 127.0.0.1:1}]}
  stock: {engine: mariadb, members: [{site: a, dsn_file: my.dsn, backup_dsn_file: my.dsn}]}
plans: {away: {from: [a], to: b, services: [shop]}}
`

// TestEverySecretHasAMarker fails for a new key of the configuration that could have a secret, until it is in one of the
// lists above. Another test ensures that docs/config.md has all keys.
func TestEverySecretHasAMarker(t *testing.T) {
	text, err := os.ReadFile("../../docs/config.md")
	if err != nil {
		t.Fatal(err)
	}
	heading, row := regexp.MustCompile("^##+ `(.*)`"), regexp.MustCompile("^\\| `([a-z0-9_]+)` \\| ([^|]*)")
	suspect := regexp.MustCompile(`(?i)file|url\b|text|key|pass|token|secret|credential|dsn`)
	missing := slices.Clone(publicKeys)
	for _, s := range secretFiles {
		missing = append(missing, s.key)
	}
	for key := range inlineSecrets {
		missing = append(missing, key)
	}
	known, section := slices.Clone(missing), ""
	for line := range strings.Lines(string(text)) {
		if m := heading.FindStringSubmatch(line); m != nil {
			section = m[1] + "."
		} else if m := row.FindStringSubmatch(line); m != nil && suspect.MatchString(m[0]) {
			missing = slices.DeleteFunc(missing, func(key string) bool { return key == section+m[1] })
			if !slices.Contains(known, section+m[1]) {
				t.Errorf("%s%s may have a secret: add it to secretFiles or inlineSecrets and to secretsConfig, or to publicKeys", section, m[1])
			}
		}
	}
	if len(missing) > 0 {
		t.Errorf("docs/config.md does not have %s", missing)
	}
}

// TestNoSecretIsShown gives a node a marker in every secret, and searches all that the node and the commands show, send,
// store and pass to programs. Most servers reject the secrets, so that there are errors.
func TestNoSecretIsShown(t *testing.T) {
	tier.System(t)
	t.Parallel()
	s := newSecretNode(t)
	s.peer.Start()
	s.Start()
	s.await("mariadb-dump --no-defaults", "mariadb-binlog --no-defaults", "PHAROS_CAUSE=", "PHAROS_ADDRESS=",
		"user=nobody", "user=no_admin", "wrong credentials", "answered 403")
	for _, dataset := range []string{"vms", "orders", "stock"} {
		testkit.Eventually(t, func() error { // the programs have got their passwords
			if out := s.run("backup", "list", dataset, "-o", "json", "--config", s.Config); !strings.Contains(out, `"sent_bytes"`) {
				return fmt.Errorf("%s has no recovery point: %s", dataset, out)
			}
			return nil
		})
	}
	s.runCommands()
	s.tryMistakes()

	s.Stop(testkit.Timeout)
	var problems []string
	for _, f := range secretFiles {
		if !f.stops {
			s.write(f.name, f.malformed[0])
			problems = append(problems, f.evidence())
		}
	}
	s.forget()
	s.Start()
	s.run("replication", "run", "photos")
	s.run("replication", "run", "vms")
	s.await(problems...)
	s.runCommands()
	s.Kill()
	s.peer.Kill()
	s.searchLog()
	s.searchFiles(s.DataDir, filepath.Join(s.dir, "vault"))
}

func (f secretFile) evidence() string {
	if f.problem == "" {
		return f.name + ":"
	}
	return f.problem
}

// secretNode is a node with secretsConfig and its servers.
type secretNode struct {
	*node
	peer *testkit.Node // for the quorum and the plan; it writes to the same log
	fill *strings.Replacer

	mu   sync.Mutex
	seen strings.Builder // all that was searched
	logs int             // bytes of the log that were searched
}

func newSecretNode(t *testing.T) *secretNode {
	pg, my := createPostgreSQL(t), createMariaDB(t)
	my.sql("ALTER USER pharos_backup IDENTIFIED BY '" + marker + "'")
	on, err := host.New(t.Name()) // the node adds the address of its VIP
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = on.Close() })
	s := &secretNode{node: nodeIn(t, testkit.ShortDir(t))}
	s.Name, s.Host = "a1", on
	s.peer = testkit.NewNode(t, on, s.dir, "b1")
	s.peer.Log = s.Log
	web := s.serveWeb()
	seed, _ := base64.StdEncoding.DecodeString(markedKey)
	public := ed25519.NewKeyFromSeed(seed).Public().(ed25519.PublicKey)
	bin := filepath.Join(s.dir, "bin")
	s.fill = strings.NewReplacer(
		"{marker}", marker, "{pg}", pg.dir, "{my}", my.dir+"/sock", "{web}", web, "{bin}", bin,
		"{public}", "ed25519:"+base64.StdEncoding.EncodeToString(public), "{peer}", s.peer.NewKey(),
	)
	testkit.WriteFiles(t, s.dir, map[string]string{
		"pharos.yaml": s.fill.Replace(secretsConfig), "node.crt": markedCertificate(t), "images/a.raw": "image", "vault/.keep": "", "programs": "",
		"zone.key":  "shop.example. DNSKEY 257 3 15 " + base64.StdEncoding.EncodeToString(public),
		"shop.zone": "$TTL 60\n@ SOA ns1 hostmaster 1 3600 600 86400 60\n@ NS ns1\nns1 A 192.0.2.53\n",
	})
	for _, f := range secretFiles {
		s.write(f.name, f.good)
	}
	s.recordPrograms(bin)
	return s
}

// serveWeb starts a server that rejects every request and repeats its path, and returns its address.
func (s *secretNode) serveWeb() string {
	web := &httptest.Server{Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		s.search("a request", string(body))
		http.Error(w, "Cannot "+r.Method+" "+r.URL.Path, http.StatusForbidden)
	})}}
	err := s.Host.Do(func() (err error) {
		web.Listener, err = net.Listen("tcp", "127.0.0.1:8080")
		return err
	})
	if err != nil {
		s.t.Fatal(err)
	}
	web.Start()
	s.t.Cleanup(web.Close)
	return web.Listener.Addr().String()
}

// markedCertificate returns a certificate for markedPEM.
func markedCertificate(t *testing.T) string {
	block, _ := pem.Decode([]byte(markedPEM))
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, key.(ed25519.PrivateKey).Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

// recordPrograms makes the programs of the node note their arguments in the file "programs". A hook also notes its
// environment and its input.
func (s *secretNode) recordPrograms(bin string) {
	notes := filepath.Join(s.dir, "programs")
	scripts := map[string]string{"hook": `echo hook "$@" "$(env)" "$(cat)" >>` + notes}
	for _, name := range []string{"mariadb-dump", "mariadb-binlog"} {
		path, err := exec.LookPath(name)
		if err != nil {
			s.t.Fatal(err)
		}
		scripts[name] = fmt.Sprintf(`echo %s "$@" >>%s; exec %s "$@"`, name, notes, path)
	}
	for name, script := range scripts {
		s.write("bin/"+name, "#!/bin/sh\n"+script+"\n")
		if err := os.Chmod(filepath.Join(bin, name), 0o700); err != nil {
			s.t.Fatal(err)
		}
	}
	s.Env = []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "SECRET_OF_THE_HOST=" + marker}
}

func (s *secretNode) write(name, text string) {
	testkit.WriteFiles(s.t, s.dir, map[string]string{name: s.fill.Replace(text)})
}

// search fails the test if a text has the marker.
func (s *secretNode) search(source, text string) {
	if i := strings.Index(strings.ToUpper(strings.ToValidUTF8(text, "?")), marker); i >= 0 {
		s.t.Errorf("%s shows a secret: %q", source, text[max(0, min(i, len(text))-200):min(i+100, len(text))])
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen.WriteString(text)
}

// forget lets await look only at later output.
func (s *secretNode) forget() {
	s.searchLog()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen.Reset()
}

func (s *secretNode) searchLog() {
	text := s.Log.Text()
	end := strings.LastIndexByte(text, '\n') + 1
	s.search("the log", text[s.logs:end])
	s.logs = end
	programs, err := os.ReadFile(filepath.Join(s.dir, "programs"))
	if err != nil {
		s.t.Fatal(err)
	}
	s.search("a program", string(programs))
}

// run runs a command, which may fail, and returns its output.
func (s *secretNode) run(args ...string) string {
	out, _ := s.Run(args...)
	s.search("pharos "+strings.Join(args, " "), out)
	return out
}

// get requests a path of the API or the dashboard.
func (s *secretNode) get(path string) {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", testkit.Socket(s.DataDir))
	}}}
	resp, err := client.Get("http://node" + path)
	if err != nil {
		s.t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	s.search(path, string(body))
	if err != nil || resp.StatusCode != http.StatusOK {
		s.t.Fatalf("%s: %s, %v: %s", path, resp.Status, err, body)
	}
}

// await returns when the output has all texts. They prove that the node has used the secrets.
func (s *secretNode) await(texts ...string) {
	s.t.Helper()
	testkit.Eventually(s.t, testkit.WhileRunning(s.Process(), func() error {
		s.searchLog()
		s.get("/v1/status")
		s.get("/v1/replication")
		missing := s.unseen(texts)
		if slices.ContainsFunc(missing, regexp.MustCompile("no_admin|value of user").MatchString) {
			s.run("switchover", "away", "--dry-run")
		}
		if len(missing) > 0 {
			return fmt.Errorf("the output lacks %q", missing)
		}
		return nil
	}))
}

func (s *secretNode) unseen(texts []string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(texts), func(text string) bool { return strings.Contains(s.seen.String(), text) })
}

func (s *secretNode) runCommands() {
	for _, command := range []string{
		"status", "status --verbose", "databases", "bgp", "replication status", "alarm list", "audit list", "cluster status", "explain www.shop.example",
		"switchover away --dry-run", "databases compare orders", "check --node a1 --diff pharos.yaml", "reload",
		"replication compare photos --config pharos.yaml --node a1", "restore vms --to restored --config pharos.yaml --node a1",
	} {
		if out := s.run(strings.Fields(command)...); strings.Contains(out, "--help") {
			s.t.Errorf("pharos %s: %s", command, out)
		}
	}
	for _, path := range strings.Fields(`/ /explain/shop /explain/queue /metrics /v1/status /v1/summary /v1/cluster /v1/events /v1/audit /v1/replication /v1/plans`) {
		s.get(path)
	}
	s.searchLog()
}

// tryMistakes gives each malformed secret, one at a time, to the commands that load a configuration.
func (s *secretNode) tryMistakes() {
	for _, f := range secretFiles {
		s.run("check", f.name) // as a configuration
		if !f.stops {
			continue
		}
		for _, text := range f.malformed {
			s.write(f.name, text)
			out := s.run("check", "--node", "a1", "pharos.yaml") + s.run("reload") + s.run("cluster", "key", "show")
			if !strings.Contains(out, f.name) {
				s.t.Errorf("%s with %q is not reported: %s", f.name, text, out)
			}
			s.write(f.name, f.good)
		}
	}
	for key, mistake := range inlineSecrets {
		s.write("mistake.yaml", mistake)
		if out, word := s.run("check", "mistake.yaml"), key[strings.LastIndex(key, "."):]; !strings.Contains(out, word) {
			s.t.Errorf("the mistake in %s is not reported: %s", key, out)
		}
	}
}

// searchFiles searches all files below the folders. The saved configuration has the secrets of the configuration in base64,
// so no other user may read the files of the node.
func (s *secretNode) searchFiles(folders ...string) {
	for _, folder := range folders {
		err := filepath.WalkDir(folder, func(path string, e fs.DirEntry, err error) error {
			if err != nil || !e.Type().IsRegular() || e.Name() == "node.key" {
				return err
			}
			if info, err := e.Info(); err == nil && folder == s.DataDir && info.Mode()&0o077 != 0 && e.Name() != "CACHEDIR.TAG" {
				s.t.Errorf("%s has %v", path, info.Mode())
			}
			text, err := os.ReadFile(path)
			s.search(path, string(text))
			return err
		})
		if err != nil {
			s.t.Error(err)
		}
	}
}
