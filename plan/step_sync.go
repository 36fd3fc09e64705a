package plan

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy/words"
)

// syncStep waits until the target has all data that exists.
type syncStep struct{ *execution }

func (s syncStep) condition() string {
	if !s.run.Planned() {
		return fmt.Sprintf("%s has all data that reached it", s.run.To)
	}
	return fmt.Sprintf("%s has all data", s.run.To)
}

func (s syncStep) check(ctx context.Context) Condition {
	if err := s.members.inspect(ctx); err != nil {
		return Condition{Text: err.Error()}
	}
	var behind, evidence []string
	for i := range s.plan.Databases {
		there, others := s.members.of(&s.plan.Databases[i], s.run.To)
		position, reason := s.behind(there, others)
		if reason != "" {
			behind = append(behind, reason)
		}
		evidence = append(evidence, fmt.Sprintf("%s up to %v", there.database.Name, position))
	}
	change := ""
	if s.run.Planned() {
		for _, d := range s.plan.Datasets {
			text, copied, wait := s.copied(ctx, d)
			switch {
			case copied:
				evidence = append(evidence, d)
			case wait:
				behind = append(behind, text)
			default:
				behind, change = append(behind, text), "copy the changes"
			}
		}
	}
	return unmet(behind, s.condition()+words.Prefix(": ", strings.Join(evidence, ", ")), change)
}

// behind returns the position that the target must reach, and the reason if it has not.
func (s syncStep) behind(there *member, others []*member) (database.Position, string) {
	if there.err != nil {
		return nil, there.problem()
	}
	if there.state.Role == database.Primary {
		return there.state.Written, ""
	}
	goal := there.state.Received
	if !s.run.Planned() && there.database.Engine.AppliesOnPromotion {
		return goal, ""
	}
	if s.run.Planned() {
		i := slices.IndexFunc(others, func(m *member) bool { return m.err == nil && m.state.Role == database.Primary })
		if i < 0 {
			return nil, fmt.Sprintf("the primary of %s is unreachable", there.database.Name)
		}
		goal = others[i].state.Written
	}
	if there.state.Applied.Covers(goal) {
		return goal, ""
	}
	return goal, fmt.Sprintf("%s is at %v, expected %v%s", there, there.state.Applied, goal, words.Prefix(": ", there.state.Stopped))
}

// copied reports whether a copy that started after the fence found no changes.
func (s syncStep) copied(ctx context.Context, dataset string) (text string, copied, wait bool) {
	number, started := s.copies[dataset]
	if !started {
		text, _ = s.cluster.DatasetStatus(dataset, s.run.To)
		return dataset + ": " + text, false, false
	}
	objects, complete, err := s.cluster.DatasetCopied(ctx, dataset, s.run.To, number)
	switch {
	case err != nil:
		return fmt.Sprintf("%s: %v", dataset, err), false, true
	case !complete:
		return dataset + " is being copied", false, true
	case objects > 0:
		return fmt.Sprintf("%s had %d changed objects", dataset, objects), false, false
	}
	return "", true, false
}

func (s syncStep) apply(ctx context.Context) error {
	for _, d := range s.plan.Datasets {
		if _, copied, wait := s.copied(ctx, d); copied || wait {
			continue
		}
		number, err := s.cluster.CopyDataset(ctx, d, s.run.To)
		if err != nil {
			return fmt.Errorf("%s: %w", d, err)
		}
		s.copies[d] = number
	}
	return nil
}

func (s syncStep) revert(context.Context) Condition { return Condition{Met: true} }
