package database

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Host has the software and the rules that a server takes from its host. Replication works without them, but
// applications may not. The zero value is that of a server that was not read.
type Host struct {
	// Modules names the plugins, the preloaded libraries and the versions of extensions that the server has.
	// It is nil if they are unknown.
	Modules []string
	// Used has those Modules that the server has loaded, or that a database has installed.
	Used []string
	// Access has the rules of pg_hba.conf in their order. It is nil if they are unknown, or the engine has no such file.
	Access []AccessRule
}

// Lacks returns the reasons why applications could fail on this server, although they work on the member at a site.
// They are no obstacles: only the operator can tell whether an application needs the difference.
func (h Host) Lacks(other Host, site policy.SiteID) (risks []words.Obstacle) {
	missing := slices.DeleteFunc(slices.Clone(other.Used), func(name string) bool { return slices.Contains(h.Modules, name) })
	if h.Modules != nil && len(missing) > 0 {
		cause := fmt.Sprintf("it lacks modules that %s has (%s), so that tables, logins or jobs can fail there", site, firstTen(missing))
		risks = append(risks, words.NewObstacle(cause, "install and load the same modules on all members"))
	}
	rejected := rejectedRules(other.Access, h.Access)
	if h.Access != nil && len(rejected) > 0 {
		cause := fmt.Sprintf("its pg_hba.conf may reject clients that %s admits (%s)", site, firstTen(rejected))
		risks = append(risks, words.NewObstacle(cause, "admit the applications on all members, and reload their servers"))
	}
	return risks
}

// firstTen returns a sorted list whose length is fit for the record of a run.
func firstTen(names []string) string {
	const most = 10
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}

// ReadHost logs in with the account admin, and returns the Host of a Review.
func ReadHost(ctx context.Context, e Engine, admin Login) (Host, error) {
	c, err := Connect(ctx, e, admin)
	if err != nil {
		return Host{}, err
	}
	defer c.Close()
	found, err := c.Review(ctx)
	return found.Host, err
}
