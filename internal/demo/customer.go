package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	orderEvery = 100 * time.Millisecond
	photoEvery = 10 // orders; with more files, the copies would soon keep a processor busy
)

var items = []string{"Lantern", "Rope, 20 m", "Compass", "Sea chart", "Raincoat", "Brass bell", "Mug with your photo"}

// order is an attempt of the customer.
type order struct {
	receipt // empty if the order failed
	id      int64
	photo   bool
	ended   time.Time
}

func (o order) begun() time.Time { return time.UnixMicro(o.id) }
func (o order) confirmed() bool  { return o.Shop != "" }

// photoOf returns the content of an order's photo.
func photoOf(id int64) string { return fmt.Sprintf("The photo for order %d.\n", id) }

// customer keeps ordering at the address that DNS gives for the shop, and records each result.
type customer struct {
	names *resolver
	port  uint16 // of the load balancers

	mu     sync.Mutex
	orders []order
}

// record returns all orders of this run of the demo, oldest first.
func (c *customer) record() []order {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clip(c.orders)
}

func (c *customer) run(ctx context.Context) {
	for n := 0; supervise.Sleep(ctx, orderEvery); n++ {
		o := order{id: time.Now().UnixMicro(), photo: n%photoEvery == 0}
		form := url.Values{"id": {strconv.FormatInt(o.id, 10)}, "item": {items[n%(len(items)-1)]}}
		if o.photo {
			form.Set("item", items[len(items)-1])
			form.Set("photo", photoOf(o.id))
		}
		if reply, err := c.request(ctx, http.MethodPost, "/orders?"+form.Encode()); err == nil {
			_ = json.Unmarshal(reply, &o.receipt) // without a receipt, the order has failed
		}
		o.ended = time.Now()
		c.mu.Lock()
		c.orders = append(c.orders, o)
		c.mu.Unlock()
	}
}

// request sends a request to the shop over a new connection, and returns the body of its reply.
func (c *customer) request(ctx context.Context, method, path string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout+time.Second)
	defer cancel()
	address, err := c.names.resolve(ctx)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+netip.AddrPortFrom(address, c.port).String()+path, http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return nil, errors.New(strings.TrimSpace(string(body)))
	}
	return body, err
}

// ServeHTTP shows the shop as the customer sees it. A browser can't ask the demo's nodes for the name.
func (c *customer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := c.request(r.Context(), http.MethodGet, "/")
	if err != nil {
		w.WriteHeader(http.StatusServiceUnavailable)
		_ = pageTemplate.Execute(w, page{Error: err.Error()})
		return
	}
	_, _ = w.Write(body)
}
