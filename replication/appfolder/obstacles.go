package appfolder

import (
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// States are those of all nodes.
type States []State

// application returns the user of the application that writes a dataset, or "" if that is root or the user of the nodes.
func (all States) application(dataset string) string {
	if i := slices.IndexFunc(all, func(s State) bool { return s.Dataset == dataset && s.Application != "" }); i >= 0 {
		return all[i].Application
	}
	return ""
}

// find returns the first folder of a dataset that matches.
func (all States) find(dataset string, matches func(State) bool) (_ State, found bool) {
	if i := slices.IndexFunc(all, func(s State) bool { return s.Dataset == dataset && matches(s) }); i >= 0 {
		return all[i], true
	}
	return State{}, false
}

// shareGroup reports whether the application and the nodes write through one group, at all sites of a dataset.
func (all States) shareGroup(s State) bool {
	return s.Group != "" && !slices.ContainsFunc(all, func(o State) bool { return o.Dataset == s.Dataset && o.Group != s.Group })
}

// Obstacle returns the reason why the application could not use the copies in a folder, if there is any.
func (all States) Obstacle(s State) (_ words.Obstacle, found bool) {
	chown := func(user string) string { return fmt.Sprintf("run chown -R %s: %s on %s", user, s.Path, s.Node) }
	mixed, severalUsers := all.find(s.Dataset, func(o State) bool { return len(o.Users) > 0 })
	switch application := all.application(s.Dataset); {
	case s.Refused != nil:
		return words.NewObstacle(s.Node+" has "+s.Refused.Cause(), s.Refused.Remedy()), true
	case severalUsers: // chown would give one of them the files of the others
		cause := fmt.Sprintf("%s on %s has files of several users, such as %s, but all their copies get one owner", mixed.Path, mixed.Node, words.And(mixed.Users))
		return words.NewObstacle(cause, "make the folder of each user a dataset of its own, or let one user write all files"), true
	case all.shareGroup(s):
	case !s.Foreign && application != "" && application != s.Owner:
		cause := fmt.Sprintf("%s on %s belongs to %s, so %s could not write to the copies in it", s.Path, s.Node, s.Owner, application)
		return words.NewObstacle(cause, chown(application)), true
	case s.Foreign && !s.GivesAway:
		cause := fmt.Sprintf("%s may not give the copies in %s to %s", s.Node, s.Path, s.Owner)
		return words.NewObstacle(cause, "install the output of pharos systemd on "+s.Node+", and restart that node"), true
	case s.Withheld != "":
		cause := fmt.Sprintf("%s on %s has copies that do not belong to %s, such as %q", s.Path, s.Node, s.Owner, s.Withheld)
		return words.NewObstacle(cause, chown(s.Owner)), true
	}
	return all.aclObstacle(s.Dataset) // last: it concerns some files, and a wrong owner concerns all
}

// aclObstacle returns the obstacle of a dataset whose copies lose rights with their ACLs, if there is any.
func (all States) aclObstacle(dataset string) (_ words.Obstacle, found bool) {
	s, found := all.find(dataset, func(o State) bool { return o.OwnACL != "" })
	if !found {
		return words.Obstacle{}, false
	}
	cause := fmt.Sprintf("%s on %s has files whose ACLs are not copied, such as %q, so users would lose their access", s.Path, s.Node, s.OwnACL)
	const remedy = "give all files the group and the default ACL of the top folder, and run chmod g+s on all folders at each site; " +
		"or use recovery points with places"
	return words.NewObstacle(cause, remedy), true
}

// Obstacles returns the obstacles to moving a dataset between two sites.
func (all States) Obstacles(dataset, from, to string) (list []words.Obstacle) {
	for _, s := range all {
		unreadSource := s.Site == from && s.Refused != nil // its last files can't be copied
		relevant := s.Dataset == dataset && (s.Site == to || unreadSource)
		if o, found := all.Obstacle(s); found && relevant {
			list = append(list, o.Of(dataset))
		}
	}
	return list
}

// Alarms returns the alarms about the folders of a node.
func (all States) Alarms(node string) (list []policy.AlarmStatus) {
	for _, s := range all {
		if o, found := all.Obstacle(s); found && s.Node == node {
			list = append(list, policy.AlarmStatus{
				Code: policy.AlarmCopyUnusable, Severity: policy.Warning, Shared: true, Stage: 1, Cause: "replication-unusable/" + s.Dataset + "/" + s.Site,
				Title:   fmt.Sprintf("the folder of %s at %s is not ready for its application", s.Dataset, s.Site),
				Reason:  o.Message().Text,
				Error:   o.Message().Error,
				Remedy:  o.Next(),
				Command: "pharos doctor stores",
			})
		}
	}
	return list
}
