package node

import (
	"net/netip"
	"testing"

	"github.com/scloudstack/pharos/internal/config"
)

func TestAgentListensOnOneAddress(t *testing.T) {
	for own, want := range map[string]string{"10.1.0.5": "10.1.0.5:7947", "fd00::5": "[fd00::5]:7947", "": "127.0.0.1:7947"} {
		s := &config.Settings{AgentPort: 7947}
		s.Node.Listen, _ = netip.ParseAddr(own)
		if got := agentAddress(s); got != want {
			t.Errorf("found %s, expected %s", got, want)
		}
	}
}
