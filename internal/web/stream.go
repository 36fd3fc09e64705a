package web

import (
	"context"
	"encoding/json"
	"fmt"
	"html/template"
	"io"
	"maps"
	"net/http"
	"strconv"
	"time"

	"github.com/scloudstack/pharos/internal/api"
)

const (
	streamInterval  = time.Second      // minimum time between two messages to a tab
	heartbeat       = 2 * time.Second  // maximum time; the page turns gray after 5 s without a message
	messageDeadline = 10 * time.Second // for a slow connection
)

// changes are the elements that changed between two versions of a view.
type changes struct {
	HTML map[string]template.HTML `json:"html"`
	Rows []string                 `json:"rows,omitempty"` // ids in their new order; empty if it did not change
}

// update is a message of the event stream.
type update struct {
	version int64
	time    string
	process string
	changes []byte // JSON; nil if nothing changed
}

// update returns the elements that changed since a version. Viewers with the same version share the result.
func (v *view) update(ctx context.Context, since int64) (update, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if err := v.refresh(ctx); err != nil {
		return update{}, err
	}
	u := update{version: v.version, time: v.state.now().UTC().Format(clockFormat), process: v.state.process()}
	if since >= v.version {
		return u, nil
	}
	if last := v.updates[since]; last.version == v.version {
		u.changes = last.changes
		return u, nil
	}
	c := changes{HTML: map[string]template.HTML{}}
	for id, e := range v.elements {
		if e.version > since {
			c.HTML[id] = e.html
		}
	}
	if v.rowsAt > since {
		c.Rows = v.rows
	}
	var err error
	u.changes, err = json.Marshal(c)
	maps.DeleteFunc(v.updates, func(_ int64, u update) bool { return u.version != v.version })
	v.updates[since] = u
	return u, err
}

// stream sends the changes of the page until the tab is closed, the caller loses its role, or the node stops. Over HTTP/1.1 it
// ends after each message, and the page connects again after a second: browsers open at most six such connections to a host.
func (d *Dashboard) stream(w http.ResponseWriter, r *http.Request) {
	caller, err := api.CallerOf(r.Context())
	if err != nil || caller.Role < api.Read {
		reload(w)
		return
	}
	since, err := strconv.ParseInt(r.URL.Query().Get("since"), 10, 64)
	if err != nil {
		http.Error(w, "since: expected the version of the page", http.StatusBadRequest)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	connection := http.NewResponseController(w)
	// All streams continue at the same moments, so the node wakes once and each gets a fresh state.
	tick := time.NewTicker(2*streamInterval - time.Since(d.started)%streamInterval)
	defer tick.Stop()
	v, ctx, sent := d.views[caller.Role], r.Context(), time.Time{}
	for {
		u, err := v.update(ctx, since)
		if err != nil {
			return // the browser connects again
		}
		if u.changes != nil || time.Since(sent) > heartbeat-streamInterval/2 {
			if now, err := api.CurrentCaller(ctx); err != nil || now.Role != caller.Role {
				reload(w)
				return
			}
			if err := u.send(w, connection); err != nil {
				return
			}
			if r.ProtoMajor < 2 {
				return
			}
			since, sent = u.version, time.Now()
		}
		select {
		case <-tick.C:
			tick.Reset(streamInterval - time.Since(d.started)%streamInterval)
		case <-ctx.Done():
			return
		case <-api.Stopping(ctx):
			return
		}
	}
}

// reload tells the page to load itself again, because its reader has lost the role that it was made for. A status code would
// not do: scripts can't read that of an event stream.
func reload(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "text/event-stream")
	_, _ = io.WriteString(w, "data: {\"reload\":true}\n\n") // fails only if the client disconnected
}

// send writes a message. It moves the deadlines of the connection, which are meant for short requests.
func (u update) send(w http.ResponseWriter, connection *http.ResponseController) error {
	if err := connection.SetReadDeadline(time.Time{}); err != nil {
		return err
	}
	if err := connection.SetWriteDeadline(time.Now().Add(messageDeadline)); err != nil {
		return err
	}
	changes := u.changes
	if changes == nil {
		changes = []byte("null")
	}
	if _, err := fmt.Fprintf(w, "data: {\"time\":%q,\"version\":%d,\"process\":%q,\"changes\":%s}\n\n", u.time, u.version, u.process, changes); err != nil {
		return err
	}
	return connection.Flush()
}
