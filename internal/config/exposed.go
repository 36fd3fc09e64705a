package config

import (
	"errors"
	"io/fs"
	"os"
	"strings"

	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

// InternalNodes returns the names of the nodes that are not exposed.
func (s *Settings) InternalNodes() []policy.NodeID {
	var names []policy.NodeID
	for _, n := range s.Nodes {
		if !n.Exposed {
			names = append(names, n.Name)
		}
	}
	return names
}

// requireOnlyDNS reports other roles than dns of an exposed node. at is nil if they are the default.
func (r *settingsReader) requireOnlyDNS(at *yamlNode, roles Roles) {
	if at != nil && roles != (Roles{DNS: true}) {
		r.errorf(at, "found [%s], expected [dns]: the node is exposed", strings.Join(roles.Names(), ", "))
	}
}

// omitSecrets removes the settings that need secrets, if this node is exposed. It accepts no tokens,
// because an intruder could collect them and use them on other nodes.
func (r *settingsReader) omitSecrets() {
	if !r.s.Node.Exposed {
		return
	}
	r.urlFiles, r.s.Alarms = nil, alert.Config{HeartbeatEvery: defaultHeartbeat}
	a := &r.s.API
	a.TokensFile = ""
	if _, err := os.Stat(a.TLS.KeyFile); errors.Is(err, fs.ErrNotExist) {
		*a = api.Config{Socket: a.Socket, Groups: a.Groups}
	}
}
