package api

import (
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/probe/link"
)

// LinkStatus is the state of a connection between two sites. Losses are "out" in the direction from
// the first site to the second.
type LinkStatus struct {
	Name      string           `json:"name" example:"dwdm"`
	Between   [2]policy.SiteID `json:"between"`
	Kind      string           `json:"kind,omitempty" example:"dwdm"`
	Budget    link.Budget      `json:"budget"`
	Bandwidth uint64           `json:"bandwidth_bps,omitempty" doc:"configured capacity; it is not measured"`
	link.Status
	Node     policy.NodeID `json:"node,omitempty" doc:"the node that measured the results"`
	Received time.Time     `json:"received,omitzero" doc:"time when this node received the results"`
	// UpFrom tells a failed link from a failed site.
	UpFrom []policy.SiteID `json:"up_from,omitempty" doc:"if the link is down: other sites that reach both ends"`
}
