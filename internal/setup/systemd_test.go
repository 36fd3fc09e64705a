package setup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/internal/config"
)

const nodesWithDropIns = `sites: {a: {metro: city}, b: {metro: city}}
nodes:
  edge: {site: a, address: 10.1.0.5, roles: [dns, probe]}
  web-a: {site: a, address: 10.1.0.6, public_key: "ed25519:O2onvM62pC1io6jQKm8Nc2UyFXcd4kOmOsBIoYtZ2ik=", roles: [replicate]}
  web-b: {site: b, address: 10.2.0.6, public_key: "ed25519:iojj3XQJ8ZX9UtstPLpdcspnCb8dlBIb83SIAbQPb1w=", roles: [replicate], libvirt: "qemu:///system"}
  db-b: {site: b, address: 10.2.0.20, roles: [replicate]}
encryption: {key_file: recovery.key}
dns: {zones: [{name: example., file: example.zone}]}
services:
  wiki:
    names: [wiki.example.]
    steer: failover
    needs: {datasets: [images]}
    check: {tcp: {port: 80}}
    endpoints: [{site: a, address: 192.0.2.1}, {site: b, address: 192.0.2.2}]
databases:
  wiki: {engine: mariadb, credentials_file: wiki.key, members: [{site: b, address: "10.2.0.20:3306"}]}
stores:
  files-a: {node: web-a, dir: /var/lib/mediawiki/images}
  files-b: {node: web-b, dir: "/home/wiki/50% of it"}
  vault: {node: web-b, dir: /srv/backups}
  near: {node: db-b, dir: /srv/near}
  disks: {node: web-a, dir: /srv/disks}
datasets:
  images: {from: files-a, to: files-b}
  disk: {from: {node: web-a, path: /dev/vg/root}, to: disks}
  etc: {from: {node: web-b, path: /etc/mediawiki}, to: vault, restore: [{node: web-b, path: /srv/restored/mediawiki}]}
  wiki: {from: {database: wiki}, to: near, restore: [{node: db-b, path: /srv/no-such/mysql, stop: [/bin/stop], start: [/bin/start]}]}
`

func TestDropIn(t *testing.T) {
	path := filepath.Join(t.TempDir(), "pharos.yaml")
	if err := os.WriteFile(path, []byte(nodesWithDropIns), 0o600); err != nil {
		t.Fatal(err)
	}
	for node, want := range map[string][]string{
		"edge":  nil,
		"web-a": {"ReadWritePaths=-/var/lib/mediawiki/images\n", "CAP_CHOWN", "ReadWritePaths=-/srv/disks\n", "DeviceAllow"},
		"web-b": {`ReadWritePaths="-/home/wiki/50%% of it"`, "ProtectHome=read-only", "=-/srv/backups\n", "=-/srv/restored\n", "AF_PACKET"},
		"db-b":  {"User=mysql\n", "SupplementaryGroups=mysql\n", "=-/srv/no-such\n", "=-/srv/near\n", "no-setuid-fixup"},
	} {
		settings, _, err := config.Load(path, config.Options{Node: node, Starting: true, Getenv: func(string) string { return "" }})
		if err != nil {
			t.Fatal(err)
		}
		text := DropIn(settings)
		for _, part := range want {
			if !strings.Contains(text, part) {
				t.Errorf("%s: expected %q in\n%s", node, part, text)
			}
		}
		for _, sample := range []string{"/srv/vault", "/srv/shop", "/srv/application", "postgres", "Replace"} {
			if strings.Contains(text, sample) {
				t.Errorf("%s: found the sample %q in\n%s", node, sample, text)
			}
		}
		if grants := strings.Contains(text, "[Service]"); grants != (want != nil) || node == "db-b" && strings.Contains(text, "CAP_CHOWN") {
			t.Errorf("%s: found privileges that it does not need:\n%s", node, text)
		}
	}
}
