package failover

import (
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
)

func TestFieldsOfReleases(t *testing.T) {
	testkit.KeepsFields(t, map[string]any{
		"sighting": sighting{}, "report": Report{},
	})
}
