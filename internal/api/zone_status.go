package api

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones/rollover"
	"github.com/scloudstack/pharos/zones/serial"
)

// ZoneStatus is the state of a zone on the nodes and on its secondaries.
type ZoneStatus struct {
	Zone     Zone            `json:"zone" doc:"on this node; its serial is that of the file"`
	Now      time.Time       `json:"now"`
	Servers  []policy.NodeID `json:"servers" doc:"the configured nodes with the role dns"`
	Versions *serial.Status  `json:"versions,omitempty" doc:"only if the zone has secondaries"`

	DNSSEC      *rollover.Status `json:"dnssec,omitempty" doc:"only if the node signs the zone, or has signed it and the DS record is left"`
	SignedUntil time.Time        `json:"signed_until,omitzero" doc:"expiry of the oldest signature"`
}

func (h handlers) registerZoneStatus(api huma.API) {
	register(api, newOperation(Read, http.MethodGet, "/v1/zones/{zone}/status", "zone-status",
		"State of a zone", "Asks the secondaries of the zone for their serials, and its parent for the DS records.", http.StatusNotFound),
		func(ctx context.Context, _ Caller, in *zoneInput) (ZoneStatus, error) {
			name, err := checkZone(in.Zone)
			if err != nil {
				return ZoneStatus{}, err
			}
			return h.backend.ZoneStatus(ctx, name)
		})
}

// ZoneStatus returns the state of a zone on the nodes and on its secondaries.
func (c *Client) ZoneStatus(ctx context.Context, name string) (ZoneStatus, error) {
	return c.get[ZoneStatus](ctx, "/v1/zones/"+url.PathEscape(name)+"/status", nil)
}
