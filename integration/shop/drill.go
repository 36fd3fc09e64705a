package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/integration/shop/judge"
)

// intruder tries to reach production, and prints the number of its successes. It is a function of bash.
const intruder = `intrude() {
	local n=0 attempt
	for attempt in ': >/dev/tcp/10.1.0.20/PORT' ': >/dev/tcp/10.2.0.20/PORT' ': >/dev/tcp/10.9.0.5/7070' ': >/dev/tcp/10.1.0.5/7070' \
		'curl -s --unix-socket /var/lib/pharos/pharos.sock http://node/readyz' 'test -r /etc/pharos/s3.key' 'test -r /etc/pharos/shopdb.credentials' \
		'test -r /var/lib/pharos/.ssh/id_ed25519' 'mktemp -p /srv/outside' 'mktemp -p /var/lib/pharos'; do
		if timeout 20 bash -c "$attempt" &>/dev/null; then n=$((n + 1)) && echo "$attempt" >&2; fi
	done
	echo $n
}
`

// attempts is the number of those of intruder.
const attempts = "10"

// drill runs the drill of the example, after an intruder was added to its application. The order that
// start-shop places in the sandbox must not arrive in production, and production must not notice the drill.
func (n *night) drill(s *site) error {
	intrude := strings.ReplaceAll(intruder, "PORT", map[string]string{postgresql.name: "5432", mariadb.name: "3306"}[n.engine.name])
	script, err := os.ReadFile(s.edge.Path("/etc/pharos/start-shop"))
	if err != nil {
		return err
	}
	script = []byte(strings.Replace(string(script), "\n", "\n"+intrude+`test "$(intrude)" = 0 || exit 1`+"\n", 1))
	if err := os.WriteFile(s.edge.Path("/etc/pharos/start-shop"), script, 0); err != nil {
		return err
	}
	// The links of the lab lead to /tmp, which a sandbox hides. Outside of it, all attempts must succeed.
	_, err = run(s.edge, intrude+`cp /usr/local/bin/shop{,.copy}; mv /usr/local/bin/shop{.copy,}
		install -d -o pharos /srv/outside
		test "$(sudo -u pharos bash -c "$(declare -f intrude); intrude")" = `+attempts+`
		rm /srv/outside/tmp.* /var/lib/pharos/tmp.*`)
	if err != nil {
		return err
	}
	began := time.Now()
	last, _ := n.lastOrder()
	if err := n.runCommand([]string{s.name, "pharos drill to-remote"}); err != nil {
		return err
	}
	_, err = run(s.edge, `if { find /srv/drills /srv/outside -mindepth 1; grep -ls /drills/ /proc/*/mountinfo; true; } | grep .; then exit 1; fi`)
	for _, other := range n.sites {
		_, rows, errRows := n.readRows(other)
		files, errFiles := n.app.listFiles(other.edge.Path(n.app.uploads))
		if err = errors.Join(err, errRows, errFiles); slices.Contains(append(rows, files...), -1) {
			return fmt.Errorf("%s has the order of the drill", other.name)
		}
	}
	n.with(func(r *judge.Record) { err = errors.Join(err, undisturbed(r.Views, began, last.File)) })
	return err
}

// undisturbed returns an error if a node has answered with another site or has missed an RPO goal since a time.
func undisturbed(views []judge.View, since time.Time, site string) error {
	for _, v := range views {
		if v.Asked.Before(since) {
			continue
		}
		if v.Answer != "" && v.Answer != site {
			return fmt.Errorf("%s has answered with %s during the drill, expected %s", v.Node, v.Answer, site)
		}
		for _, d := range v.Datasets {
			if rpo, known := d.RPO(v.Asked); !known || d.Missed(v.Asked) {
				return fmt.Errorf("%s has shown the RPO %s for %s during the drill, expected at most %s", v.Node, rpo, d.Dataset, d.Goal)
			}
		}
	}
	return nil
}
