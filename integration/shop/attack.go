package main

import (
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/policy"
)

// withLock is the line of a script that gives the vault a lock.
const withLock = "with-lock"

var lockSteps = []step{
	{withLock, "", "the vault of this night has Object Lock", harmless, func(*night, []string) error { return nil }},
	{"attack", "SITE", "delete all objects in the vault with its key, wait for the alarms, and write their time to /run/as-of there", disturbs, atSite((*night).attack)},
}

// vaultRequest is the beginning of a command that sends a request to the vault, on its host.
const vaultRequest = `curl -fsS --aws-sigv4 aws:amz:us-east-1:s3 -u shop:change-me -H x-amz-content-sha256:UNSIGNED-PAYLOAD `

func (d *deployment) vault() *site { return d.sites[len(d.sites)-1] }

// lockVault replaces the empty vault by a bucket with Object Lock, before the nodes get their configuration.
func (d *deployment) lockVault() error {
	_, err := run(d.vault().edge, `install -d -o shop /srv/versions; rmdir /srv/s3/vault
		echo VGW_VERSIONING_DIR=/srv/versions >>/etc/default/shop; systemctl restart versitygw
		`+vaultRequest+`--retry 30 --retry-delay 1 --retry-connrefused -X PUT -H x-amz-bucket-object-lock-enabled:true http://127.0.0.1:7070/vault`)
	return errors.Join(err, exec.Command("sed", "-i", `/^  vault:/s/}$/, lock: 1h}/`, d.lab.Dir()+"/examples/shop/pharos.yaml").Run())
}

func (n *night) attack(s *site) error {
	_, err := run(n.vault().edge, `cd /srv/s3; find vault/shopdb vault/uploads-backup -type f -printf 'http://127.0.0.1:7070/%p\n' | xargs `+vaultRequest+`-X DELETE`)
	if err != nil {
		return err
	}
	asOf := regexp.MustCompile(`--as-of "(.*)"`)
	times := map[string]string{} // by cause
	err = testkit.Poll{For: 2 * time.Minute, Every: time.Second}.Until(func() error {
		for _, v := range n.lastViews() {
			for _, p := range v.Summary.Problems {
				if m := asOf.FindStringSubmatch(p.Command); m != nil && p.Code == policy.AlarmPointsHidden {
					times[p.Cause] = m[1]
				}
			}
		}
		if len(times) < 2 {
			return fmt.Errorf("found the times %v, expected those of both backups", times)
		}
		return nil
	})
	if err == nil {
		_, err = run(s.edge, fmt.Sprintf("echo %q >/run/as-of", slices.Min(slices.Collect(maps.Values(times)))))
	}
	return err
}
