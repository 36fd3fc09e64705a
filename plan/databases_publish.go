package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/policy/words"
)

// checkPublished is met if the services that follow a database of the run have the target as its
// primary, whether or not the plan lists them. The step redirect compares the answers of all nodes.
func (r *databases) checkPublished(ctx context.Context) Condition {
	status, err := r.cluster.State(ctx)
	if err != nil {
		return unchecked(err)
	}
	var behind []string
	for _, v := range status.Services {
		if f := v.Follows; f != nil && f.Primary != r.run.To && slices.Contains(r.run.Databases, f.Database) {
			behind = append(behind, fmt.Sprintf("%s does not follow the primary of %s to %s yet", v.Service, f.Database, r.run.To))
		}
	}
	return unmet(words.Each(behind, words.Plain), "", "publish the new primary")
}

// publish repeats the publication of the step promote, whose owner may have failed before it. It never
// names a member that a later promotion has replaced.
func (r *databases) publish(ctx context.Context) error {
	if r.checkPublished(ctx).Met {
		return nil
	}
	all, failed := readRecords(ctx, r.cluster)
	for _, s := range r.sets {
		if all.primaries[s.Name].Site == r.run.To {
			failed = errors.Join(failed, r.cluster.Publish(ctx, s.Name, r.run.To))
		}
	}
	return failed
}
