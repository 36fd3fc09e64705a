package api

import (
	"testing"

	"github.com/scloudstack/pharos/policy"
)

func TestNamesOfOneUser(t *testing.T) {
	here, there := &credentials{uid: 54321, user: "pharos"}, &credentials{uid: 54322, user: "dr"}
	root := func(c *credentials) policy.User { return c.unixCaller(peerCredentials{}).User }
	for title, tt := range map[string]struct {
		a, b policy.User
		same bool
	}{
		"socket and token":            {here.userOf("ann"), there.userOf("token:ann"), true},
		"token and certificate":       {here.userOf("token:ann"), here.userOf("cert:Ann"), true},
		"root and the node's user":    {root(here), there.userOf("dr"), true},
		"root and a token":            {root(here), here.userOf("token:root"), true},
		"a node's user, on two nodes": {here.userOf("token:pharos"), there.userOf("token:pharos"), true},
		"an account without its name": {here.unixCaller(peerCredentials{uid: 65534}).User, there.userOf("uid:65534"), true},
		"two users":                   {here.userOf("token:ann"), here.userOf("token:bob"), false},
		"root and another user":       {root(here), here.userOf("ann"), false},
		"two accounts without a name": {here.userOf("uid:54323"), here.userOf("uid:54324"), false},
	} {
		if tt.a.Is(tt.b) != tt.same || tt.b.Is(tt.a) != tt.same {
			t.Errorf("%s: found %+v and %+v, expected one user: %t", title, tt.a, tt.b, tt.same)
		}
	}
}
