package main

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/shop/judge"
	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/internal/api"
)

const (
	name         = "www.shop.example."
	orderTimeout = 5 * time.Second
	watchEvery   = 400 * time.Millisecond
	watchTimeout = 2 * time.Second
)

var localhost = netip.MustParseAddr("127.0.0.1")

// witness records a night: the orders of the customer, the contents of the servers, and the statements
// of all nodes. It owns the goroutines that do so.
type witness struct {
	*deployment
	databases map[*site]*sql.DB
	customer  customer // nil for our own shop
	cookies   http.CookieJar
	stop      func()
	begun     atomic.Bool // the setup has ended

	mu     sync.Mutex
	record judge.Record
}

// newWitness starts to record, until stop is called or the test ends.
func newWitness(d *deployment) *witness {
	d.t.Helper()
	w := &witness{deployment: d, databases: map[*site]*sql.DB{}}
	w.cookies, _ = cookiejar.New(nil) // it has no errors
	if d.app.foreign() {
		w.customer = d.app.newCustomer()
	}
	w.record = judge.Record{FilesNeedRows: d.app.foreign(), Rows: map[string]*judge.History{}, Files: map[string]*judge.History{}, StoreSites: map[string]string{}}
	for _, s := range d.sites {
		// At the address of the member, the witness would be a client that has missed a failover.
		db, err := d.engine.open(s.database.Dial, localhost.String())
		d.must(err)
		d.t.Cleanup(func() { _ = db.Close() })
		w.databases[s], w.record.StoreSites[s.store] = db, s.name
		w.record.Rows[s.name] = &judge.History{FirstSeen: map[int]time.Time{}}
		w.record.Files[s.name] = &judge.History{FirstSeen: map[int]time.Time{}}
	}
	listener, err := d.internet.Listen("tcp", webhook.String())
	d.must(err)
	receiver := &http.Server{Handler: http.HandlerFunc(w.receive), ReadHeaderTimeout: watchTimeout}

	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	all.Go(func() { _ = receiver.Serve(listener) })
	all.Go(func() { w.keepOrdering(ctx) })
	for _, s := range d.sites {
		for _, watch := range []func(*site){w.watchNode, w.watchRows, w.watchFiles} {
			all.Go(func() { every(ctx, watchEvery, func() { watch(s) }) })
		}
	}
	w.stop = func() {
		cancel()
		_ = receiver.Close()
		all.Wait()
	}
	d.t.Cleanup(w.stop)
	return w
}

// every calls a function at an interval until ctx ends.
func every(ctx context.Context, interval time.Duration, do func()) {
	for tick := time.Tick(interval); ctx.Err() == nil; {
		do()
		select {
		case <-tick:
		case <-ctx.Done():
		}
	}
}

// with gives a function access to the record.
func (w *witness) with(use func(r *judge.Record)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	use(&w.record)
}

// keepOrdering is the customer. An order that hangs does not delay the next one. Until the night begins, there is only
// one order a second: each file makes all later copies slower, so a slow setup would overload the whole night.
func (w *witness) keepOrdering(ctx context.Context) {
	var orders sync.WaitGroup
	defer orders.Wait()
	id, ticks := 0, 0
	every(ctx, w.size.orders, func() {
		if ticks++; !w.begun.Load() && ticks%int(max(1, time.Second/w.size.orders)) != 0 {
			return
		}
		if !w.begun.Load() && w.app.foreign() {
			orders.Wait() // its first requests fill caches
		}
		id++
		o := judge.Order{ID: id, Began: time.Now()}
		orders.Go(func() {
			if err := w.order(&o); err != nil {
				o.Error = err.Error()
			}
			o.Ended = cmp.Or(o.Ended, time.Now())
			w.with(func(r *judge.Record) {
				i, _ := slices.BinarySearchFunc(r.Orders, o.ID, func(o judge.Order, id int) int { return o.ID - id })
				r.Orders = slices.Insert(r.Orders, i, o)
			})
		})
	})
}

var errUnresolved = errors.New("the resolver has failed")

// visit resolves the name of the shop. Each request of the visit has a new connection to that address.
func (w *witness) visit() (visit, error) {
	answer, err := lab.AskFrom(w.internet.Host, localhost, name)
	if err != nil {
		return visit{}, fmt.Errorf("%w: %w", errUnresolved, err)
	}
	if answer.Rcode == dns.RcodeServerFailure {
		return visit{}, fmt.Errorf("%w: it answers %s", errUnresolved, answer)
	}
	if len(answer.Addresses) == 0 {
		return visit{}, fmt.Errorf("the resolver answers %s", answer)
	}
	return visit{address: answer.Addresses[0], client: &http.Client{Timeout: orderTimeout, Jar: w.cookies, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, orderTimeout) // the transport continues to dial after a request has ended
			defer cancel()
			return w.internet.Dial(ctx, network, netip.AddrPortFrom(answer.Addresses[0], 80).String())
		},
	}}}, nil
}

// order places an order, and notes the sites that have stored it. Only our own shop names them.
func (w *witness) order(o *judge.Order) error {
	v, err := w.visit()
	if err != nil {
		o.Unresolved = errors.Is(err, errUnresolved)
		return err
	}
	if w.customer == nil {
		return v.call(request{method: http.MethodPost, path: fmt.Sprintf("/orders/%d", o.ID)}, o)
	}
	if err := w.customer.order(v, o.ID); err != nil {
		return err
	}
	o.Ended = time.Now() // the customer does not wait for the search
	o.File = w.sites[slices.IndexFunc(w.sites, func(s *site) bool { return s.address == v.address })].name
	for _, s := range w.sites {
		if i, orders, _ := w.readRows(s); i.Writable && slices.Contains(orders, o.ID) {
			o.Row = s.name
			return nil
		}
	}
	last, _ := w.lastOrder() // its server has been lost or fenced this moment
	o.Row = last.Row
	return nil
}

// lastOrder returns the newest order that was acknowledged. found is false if there is none.
func (w *witness) lastOrder() (last judge.Order, found bool) {
	w.with(func(r *judge.Record) {
		for _, o := range slices.Backward(r.Orders) {
			if o.Error == "" {
				last, found = o, true
				return
			}
		}
	})
	return last, found
}

// receive is the webhook.
func (w *witness) receive(out http.ResponseWriter, in *http.Request) {
	var e alert.Event
	if err := json.NewDecoder(in.Body).Decode(&e); err != nil {
		http.Error(out, err.Error(), http.StatusBadRequest)
		return
	}
	w.with(func(r *judge.Record) { r.Notifications = append(r.Notifications, e) })
}

// watchNode records the statements of a node, if it responds.
func (w *witness) watchNode(s *site) {
	ctx, cancel := context.WithTimeout(context.Background(), watchTimeout)
	defer cancel()
	client := api.NewSocketClient(s.socket())
	defer client.Close()
	v := judge.View{Node: s.node, Asked: time.Now()}
	status, err := client.Status(ctx)
	if err != nil {
		return
	}
	v.Summary, v.Databases, v.Failovers, v.Runs = status.Summary, status.Databases, status.Failovers, status.Runs
	v.Datasets, err = client.Replication(ctx)
	if err != nil {
		return
	}
	v.At = time.Now()
	answer, _ := lab.AskFrom(s.edge.Host, localhost, name)
	for _, other := range w.sites {
		if slices.Contains(answer.Addresses, other.address) {
			v.Answer = other.name
		}
	}
	w.with(func(r *judge.Record) { r.Views = append(r.Views, v) })
}

// lastViews returns the newest view of each node that has responded in the last seconds.
func (w *witness) lastViews() (views []judge.View) {
	w.with(func(r *judge.Record) {
		for _, v := range slices.Backward(r.Views) {
			if time.Since(v.At) > watchTimeout {
				break
			}
			if !slices.ContainsFunc(views, func(newer judge.View) bool { return newer.Node == v.Node }) {
				views = append(views, v)
			}
		}
	})
	return views
}

func (w *witness) watchRows(s *site) {
	if i, orders, err := w.readRows(s); err == nil {
		w.with(func(r *judge.Record) { r.Rows[s.name].Add(i, orders) })
	}
}

// readRows returns the orders in the database server of a site. No failure of a link affects it.
func (w *witness) readRows(s *site) (i judge.Inspection, orders []int, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), watchTimeout)
	defer cancel()
	i.Began = time.Now()
	if err := w.databases[s].QueryRowContext(ctx, w.engine.writable).Scan(&i.Writable); err != nil {
		return i, nil, err
	}
	rows, err := w.databases[s].QueryContext(ctx, w.app.orders)
	if err != nil {
		return i, nil, err
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var id int
		if err := rows.Scan(&id); err != nil {
			return i, nil, err
		}
		orders = append(orders, id)
	}
	return i, orders, rows.Err()
}

func (w *witness) watchFiles(s *site) {
	i := judge.Inspection{Began: time.Now()}
	if orders, err := w.app.listFiles(s.edge.Path(w.app.uploads)); err == nil {
		w.with(func(r *judge.Record) { r.Files[s.name].Add(i, orders) })
	}
}
