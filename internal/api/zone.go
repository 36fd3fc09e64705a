package api

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"github.com/scloudstack/pharos/policy"
)

// Zone is the state of a configured zone.
type Zone struct {
	Name     string          `json:"name" example:"shop.example."`
	File     string          `json:"file"`
	Source   string          `json:"source" enum:"file,last-good,running,rollback,none" doc:"source of the served version; none: queries get SERVFAIL"`
	Serial   uint32          `json:"serial,omitempty"`
	Records  int             `json:"records"`
	Digest   string          `json:"digest,omitempty" doc:"hexadecimal, of the canonical content"`
	Loaded   time.Time       `json:"loaded,omitzero"`
	Problem  string          `json:"problem,omitempty" doc:"reason why the file is not served"`
	Warnings policy.Problems `json:"warnings,omitempty"`
	Names    []string        `json:"names,omitempty" doc:"steered names in the zone"`
	Versions []ZoneVersion   `json:"versions,omitempty" doc:"saved versions, newest first"`
}

// ZoneVersion is a saved version of a zone that a rollback can serve.
type ZoneVersion struct {
	Serial  uint32    `json:"serial"`
	Records int       `json:"records"`
	Digest  string    `json:"digest"`
	Taken   time.Time `json:"taken" doc:"time when it was first served"`
	Serving bool      `json:"serving,omitempty"`
}

// ZoneDiff lists the changes that a zone file would make.
type ZoneDiff struct {
	Name         string          `json:"name"`
	Unserved     bool            `json:"unserved,omitempty" doc:"the zone is not served: queries get SERVFAIL"`
	From         uint32          `json:"from" doc:"served serial"`
	To           uint32          `json:"to" doc:"serial of the file"`
	Added        []string        `json:"added" doc:"the first 10,000 added records, in presentation format"`
	AddedCount   int             `json:"added_count" doc:"number of all added records"`
	Removed      []string        `json:"removed" doc:"the first 10,000 removed records"`
	RemovedCount int             `json:"removed_count"`
	Refused      string          `json:"refused,omitempty" doc:"reason why a reload needs accept for this file"`
	Notes        policy.Problems `json:"notes,omitempty" doc:"warnings about the file"`
}

// ZoneBackend manages the zones. Names are canonical: in lower case, with the final dot.
type ZoneBackend interface {
	Zones(ctx context.Context) ([]Zone, error)
	ZoneStatus(ctx context.Context, name string) (ZoneStatus, error)
	// ZoneDump writes the served zone as a master file. It writes nothing if it fails to find the
	// zone.
	ZoneDump(ctx context.Context, name string, w io.Writer) error
	// ZoneDiff compares the served zone with its file.
	ZoneDiff(ctx context.Context, name string) (ZoneDiff, error)
	// ZoneReload loads the file of a zone, or of all (""). It rejects a zone that shrank,
	// whose serial decreased, or whose file seems to be cut off, unless accept is set.
	ZoneReload(ctx context.Context, name string, accept bool, author string) ([]Zone, error)
	// ZoneRollback serves the previous version of a zone.
	ZoneRollback(ctx context.Context, name string, author string) (Zone, error)
}

type zoneInput struct {
	Zone string `path:"zone" minLength:"1" maxLength:"255" doc:"the zone's name" example:"shop.example."`
}

func (h handlers) registerZones(api huma.API) {
	registerRead(api, "/v1/zones", "zones", "State of the zones",
		"Source and serial of each zone, and the reason if its file is not served.", h.backend.Zones)
	dump := newOperation(Read, http.MethodGet, "/v1/zones/{zone}/dump", "zone-dump",
		"Content of a zone", "The served records as a master file, in canonical order.", http.StatusNotFound)
	dump.Responses = map[string]*huma.Response{"200": {
		Description: "The zone's records",
		Content:     map[string]*huma.MediaType{"text/dns": {Schema: &huma.Schema{Type: huma.TypeString}}},
	}}
	huma.Register(api, dump, func(_ context.Context, in *zoneInput) (*huma.StreamResponse, error) {
		name, err := checkZone(in.Zone)
		if err != nil {
			return nil, ToError(err)
		}
		return &huma.StreamResponse{Body: func(ctx huma.Context) { h.streamZone(ctx, name) }}, nil
	})

	register(api, newOperation(Read, http.MethodGet, "/v1/zones/{zone}/diff", "zone-diff",
		"Effect of a zone file", "Compares the served zone with its file. One comparison runs at a time.", http.StatusNotFound),
		func(ctx context.Context, _ Caller, in *zoneInput) (ZoneDiff, error) {
			name, err := checkZone(in.Zone)
			if err != nil {
				return ZoneDiff{}, err
			}
			return h.backend.ZoneDiff(ctx, name)
		})

	type reloadInput struct {
		Body struct {
			Zone   string `json:"zone,omitempty" maxLength:"255" doc:"name of a zone; empty: all zones"`
			Accept bool   `json:"accept,omitempty" doc:"accept a zone that shrank by more than 20 %, whose serial decreased, or whose file seems to be cut off; needs the role approve"`
		}
	}
	register(api, long(newOperation(Operate, http.MethodPost, "/v1/zones/reload", "zone-reload",
		"Reload zones", "Each file is accepted or rejected as a whole. If it is rejected, the previous version stays in use.", http.StatusNotFound, http.StatusConflict)),
		func(ctx context.Context, caller Caller, in *reloadInput) ([]Zone, error) {
			if err := caller.Authorize(Approve, "accepting a rejected zone file"); in.Body.Accept && err != nil {
				return nil, err
			}
			if in.Body.Zone == "" {
				if in.Body.Accept {
					return nil, newError(422, "accept: expected together with the name of one zone")
				}
				return h.backend.ZoneReload(ctx, "", false, caller.Author)
			}
			name, err := checkZone(in.Body.Zone)
			if err != nil {
				return nil, err
			}
			return h.backend.ZoneReload(ctx, name, in.Body.Accept, caller.Author)
		})

	register(api, long(newOperation(Approve, http.MethodPost, "/v1/zones/{zone}/rollback", "zone-rollback",
		"Serve the previous version", "Serves the newest saved version that differs from the served one.", http.StatusNotFound, http.StatusConflict)),
		func(ctx context.Context, caller Caller, in *zoneInput) (Zone, error) {
			name, err := checkZone(in.Zone)
			if err != nil {
				return Zone{}, err
			}
			return h.backend.ZoneRollback(ctx, name, caller.Author)
		})
}

// streamZone sends a zone of any size.
func (h handlers) streamZone(ctx huma.Context, name string) {
	r, w := humago.Unwrap(ctx)
	w.Header().Set("Content-Type", "text/dns; charset=utf-8")
	out := &zoneWriter{w: w, control: http.NewResponseController(w)}
	err := h.backend.ZoneDump(r.Context(), name, out)
	switch {
	case err != nil && !out.started:
		writeError(w, err)
	case err != nil:
		// The header was sent: only a broken connection can report that the rest is missing.
		panic(http.ErrAbortHandler)
	}
}

// zoneWriter extends the write deadline with each write: it limits a stalled client, not a large
// zone.
type zoneWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
	started bool
}

func (p *zoneWriter) Write(b []byte) (int, error) {
	p.started = true
	if err := p.control.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return 0, err
	}
	return p.w.Write(b)
}

// Canonical returns a name in lower case, with the final dot.
func Canonical(name string) string {
	name = strings.ToLower(name)
	if !strings.HasSuffix(name, ".") {
		name += "."
	}
	return name
}

// checkZone returns the canonical name of a zone, or an error if it can't be a zone name.
func checkZone(name string) (string, error) {
	if strings.ContainsAny(name, "/\\ \t\x00") {
		return "", fmt.Errorf("zone %q: %w name", name, ErrInvalid)
	}
	return Canonical(name), nil
}

// Zones returns the state of all zones.
func (c *Client) Zones(ctx context.Context) ([]Zone, error) {
	return c.get[[]Zone](ctx, "/v1/zones", nil)
}

// ZoneDump writes the served zone as a master file.
func (c *Client) ZoneDump(ctx context.Context, name string, w io.Writer) error {
	resp, err := c.send(ctx, http.MethodGet, "/v1/zones/"+url.PathEscape(name)+"/dump", nil, nil)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if _, err := io.Copy(w, resp.Body); err != nil {
		return fmt.Errorf("zone %s: incomplete: %w", name, err)
	}
	return nil
}

// ZoneDiff returns the changes that a zone's file would make.
func (c *Client) ZoneDiff(ctx context.Context, name string) (ZoneDiff, error) {
	return c.get[ZoneDiff](ctx, "/v1/zones/"+url.PathEscape(name)+"/diff", nil)
}

// ZoneReload loads the file of a zone, or of all ("").
func (c *Client) ZoneReload(ctx context.Context, name string, accept bool) ([]Zone, error) {
	return c.post[[]Zone](ctx, "/v1/zones/reload", map[string]any{"zone": name, "accept": accept})
}

// ZoneRollback serves the previous version of a zone.
func (c *Client) ZoneRollback(ctx context.Context, name string) (Zone, error) {
	return c.post[Zone](ctx, "/v1/zones/"+url.PathEscape(name)+"/rollback", nil)
}
