package api

import "github.com/scloudstack/pharos/policy"

// Role is the set of operations that a caller may use.
type Role = policy.Role

// Each role includes the roles before it.
const NoRole, Read, Operate, Approve, Admin = policy.NoRole, policy.Read, policy.Operate, policy.Approve, policy.Admin

// Caller is the authenticated client of a request.
type Caller struct {
	Author     string      // for orders and the log: "alice", "cert:alice", "token:deploy"
	User       policy.User // who Author is, for approvals
	Role       Role
	RoleSource string // setting that gives, or could give, the role: for error messages
	Session    bool   // signed in to the dashboard with a token
}

// mayBypassApprovals returns an error if a request skips approvals, and the caller may not.
func (c Caller) mayBypassApprovals(skips bool) error {
	if !skips {
		return nil
	}
	return c.Authorize(Admin, "--break-glass approvals")
}

// Authorize returns an error if the caller does not have the role that an action needs.
func (c Caller) Authorize(need Role, action string) error {
	switch {
	case c.Role >= need:
		return nil
	case c.Role == NoRole:
		return newError(403, "%s has no role on this node: %s", c.Author, c.RoleSource)
	default:
		return newError(403, "%s needs the role %s; %s has the role %s (%s)", action, need, c.Author, c.Role, c.RoleSource)
	}
}
