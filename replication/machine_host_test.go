package replication

import (
	"errors"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/replication/objects"
)

func TestHostOfMachine(t *testing.T) {
	with := func(p machine.Presence) Survey { return Survey{Machines: map[string]machine.Presence{"web-1": p}} }
	active, stopped, moving := with(machine.Active), with(machine.Stopped), with(machine.Moving)
	type all = map[string]Survey
	for _, c := range []struct {
		name                string
		surveys             all
		last, left, strayed string
		host, problem       string
		blocked             bool
	}{
		{name: "running beside an old definition", surveys: all{"a": stopped, "b": active}, last: "a", host: "b"},
		{name: "restarted after a failure of its host", surveys: all{"b": active}, last: "a", host: "b"},
		{name: "shut off on its last host", surveys: all{"a": stopped, "b": stopped}, last: "b", host: "b"},
		{name: "shut off while another host is down", surveys: all{"a": stopped}, last: "a", host: "a"},
		{name: "shut off after a migration", surveys: all{"a": moving, "b": stopped}, last: "a", host: "b"},
		{name: "only an old definition", surveys: all{"a": stopped}, last: "b", problem: "may be on b, which is unreachable"},
		{name: "libvirt is down", surveys: all{"a": stopped, "b": {Error: "no socket"}}, last: "b", problem: "may be on b: no socket"},
		{name: "migrated elsewhere", surveys: all{"a": moving, "b": {}}, last: "a", problem: "is migrating from a"},
		{name: "libvirt has forgotten that", surveys: all{"a": stopped, "b": {}}, last: "a", left: "a", problem: "or has left it"},
		{name: "back again", surveys: all{"a": active}, last: "a", left: "a", host: "a"},
		{name: "not on from.node", surveys: all{"a": stopped}, last: "a", strayed: "c", problem: "runs on c: move it back", blocked: true},
		{name: "running twice", surveys: all{"a": active, "b": active}, last: "a", problem: "runs on a and b", blocked: true},
		{name: "defined twice", surveys: all{"a": stopped, "b": stopped}, problem: "is defined on a and b", blocked: true},
		{
			name: "unknown", surveys: all{"a": {Others: []string{"db", "old-web-1"}}, "b": {Others: []string{"web1"}}},
			problem: "no machine web-1 on a or b: did you mean web1 or old-web-1?", blocked: true,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := locate("web-1", []string{"a", "b"}, c.surveys)
			w.left, w.strayed = c.left, c.strayed
			if host := w.host(c.last); host != c.host {
				t.Fatalf("found the host %q, expected %q", host, c.host)
			}
			if err := w.problem(); c.host == "" && (!strings.Contains(err.Error(), c.problem) || errors.As(err, new(*objects.BlockedError)) != c.blocked) {
				t.Errorf("found %#v, expected %q, blocked: %v", err, c.problem, c.blocked)
			}
		})
	}
}
