package failover

import (
	"testing"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
)

func TestSignsOfAMove(t *testing.T) {
	v := view{failover: &database.Failover{Pair: [2]policy.SiteID{cityA, cityB}}}
	v.replaced, v.rebuilding = []policy.SiteID{"replaced"}, []policy.SiteID{"rebuilding"}
	v.members = map[policy.SiteID]memberView{cityA: {check: check{address: "a:5432"}}}
	follows := func(address string) database.Condition {
		return database.Condition{Role: database.Replica, Follows: address}
	}
	fenced := database.Condition{Role: database.Primary}
	open, waiting := fenced, fenced
	open.Writable = true
	waiting.Writable, waiting.Required = true, 1

	for _, tt := range []struct {
		name      string
		member    database.Member
		condition database.Condition
		want      bool
	}{
		{"unreachable", database.Member{Site: "remote"}, database.Condition{}, false},
		{"follows the primary", database.Member{Site: cityB}, follows("a:5432"), false},
		{"follows a server outside the pair", database.Member{Site: cityB}, follows("r:5432"), true},
		{"follows the replica from outside", database.Member{Site: "remote"}, follows("b:5432"), false},
		{"promoted, and not opened yet", database.Member{Site: "remote"}, fenced, true},
		{"runs alone in the pair", database.Member{Site: cityB}, open, true},
		{"about to run alone in the pair", database.Member{Site: cityB}, fenced, true},
		{"waits in the pair", database.Member{Site: cityB}, waiting, false},
		{"replaced and fenced", database.Member{Site: "replaced"}, fenced, false},
		{"replaced and open", database.Member{Site: "replaced"}, open, true},
		{"in a rebuild", database.Member{Site: "rebuilding"}, fenced, false},
		{"fenced after a failback from a restore", database.Member{Site: "remote", RestoreOnly: true}, fenced, false},
		{"restored and open", database.Member{Site: "remote", RestoreOnly: true}, open, true},
	} {
		if found := v.signOfMove(tt.member, tt.condition); (found != "") != tt.want {
			t.Errorf("%s: found %q, expected a sign: %t", tt.name, found, tt.want)
		}
	}
}
