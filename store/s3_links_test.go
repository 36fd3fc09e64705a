package store

import (
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

func TestAuthorityIsNotReadThroughARefusedLink(t *testing.T) {
	if _, err := newTransport(testkit.RefusedLink(t, "/etc/passwd")); safepath.Refusal(err) == nil {
		t.Errorf("found %v, expected a refused link", err)
	}
}
