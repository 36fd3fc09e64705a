package demo

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/scloudstack/pharos/policy/words"
)

// prepareDatabase starts the database, and creates it first in a new demo. It does nothing if the
// demo runs without a database.
func (d *Demo) prepareDatabase(ctx context.Context) error {
	saved := d.state.Database
	in, err := findPostgreSQL(ctx, saved.Bin)
	without := d.NoDatabase || err != nil
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if !d.NoDatabase {
		d.lacks = err
	}
	if without != (saved.Bin == "") && len(d.state.Written) > 0 {
		if err := d.startOver("this demo and the last one differ in having a database"); err != nil {
			return err
		}
		saved = databaseState{}
	}
	if without {
		return nil
	}
	if saved.Bin == "" {
		d.sayf("Creating three PostgreSQL servers.\n")
		if saved, err = d.newDatabase(in); err != nil {
			return fmt.Errorf("demo database: %w", err)
		}
	}
	d.db, err = openDatabase(d.Dir, in, saved, func(a, b string) bool { return d.faults.Load().isCut(a, b) })
	if err != nil {
		return err
	}
	if d.state.Database.Bin == "" {
		if err := d.db.create(ctx); err != nil {
			return fmt.Errorf("%w\nTo run the demo without PostgreSQL, add --no-database", err)
		}
	}
	d.state.Database = saved
	return d.db.start(ctx, func(site string) bool { return slices.Contains(d.state.Killed, site) })
}

// newDatabase creates an empty folder for the servers, and returns their settings.
func (d *Demo) newDatabase(in installation) (databaseState, error) {
	link := filepath.Join(d.Dir, databasesDir)
	if err := os.RemoveAll(link); err != nil { // of a start that was interrupted
		return databaseState{}, err
	}
	port, err := freePort()
	stores, storesErr := freePort()
	return databaseState{Bin: in.bin, Port: uint16(port), Stores: uint16(stores), Password: rand.Text()}, errors.Join(err, storesErr, in.makeFolder(link))
}

// startOver deletes the state of the nodes and their data: after a change of the database, their
// orders and copies would not fit. It refuses if a user has edited the configuration.
func (d *Demo) startOver(change string) error {
	if text, err := os.ReadFile(filepath.Join(d.Dir, configFile)); err == nil && digest(text) != d.state.Written[configFile] {
		return fmt.Errorf("%s, and %s was edited: delete that file, or select another folder with --data-dir", change, filepath.Join(d.Dir, configFile))
	}
	d.sayf("%s, so it starts from the beginning.\n", words.Capital(change))
	for _, name := range append(words.Each(sites, func(s site) string { return s.node }), "stores", databasesDir, configFile) {
		if err := os.RemoveAll(filepath.Join(d.Dir, name)); err != nil {
			return fmt.Errorf("demo folder: %w", err)
		}
	}
	d.state.Broken, d.state.Killed, d.state.Cut, d.state.Database = nil, nil, nil, databaseState{}
	delete(d.state.Written, configFile)
	return d.save()
}

// openShops puts a shop behind each load balancer, and opens the customer's view of it.
func (d *Demo) openShops() (err error) {
	for _, b := range d.balancers {
		s := &shop{site: b.site, db: d.db, uploads: uploadsDir(d.Dir, b.name), names: d.resolver(primaryName, b.name)}
		if err := os.MkdirAll(s.uploads, 0o750); err != nil {
			return fmt.Errorf("demo stores: %w", err)
		}
		b.shop.Store(s)
	}
	d.customer = &customer{names: d.resolver(shopName, ""), port: d.state.Balancers}
	d.window, err = net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", d.state.Balancers))
	if err != nil {
		d.window, err = net.Listen("tcp", "127.0.0.1:0")
	}
	return err
}

// resolver returns the resolver of a client at a site, or outside all sites for "". It reaches no
// node behind a cut.
func (d *Demo) resolver(name, from string) *resolver {
	return &resolver{name: name, servers: func() (list []netip.AddrPort) {
		f := d.faults.Load()
		for _, s := range sites {
			if s.name == from || !f.isCut(from, s.name) && !f.isolated(s.name) {
				list = append(list, netip.AddrPortFrom(s.at, uint16(d.Port)))
			}
		}
		return list
	}}
}

// runBusiness starts the customer, and opens the demo for commands once it could survive a failure.
func (d *Demo) runBusiness(ctx context.Context, group *errgroup.Group) {
	group.Go(func() error {
		return serveUntil(ctx, &http.Server{Handler: d.customer, ReadHeaderTimeout: controlTimeout}, d.window)
	})
	group.Go(func() error {
		d.customer.run(ctx)
		return nil
	})
	err := await(ctx, recoverWithin, func() error {
		if !d.faults.Load().none() || d.missingTable(ctx) != "" {
			return d.eachNode(ctx, noticed)
		}
		record := d.customer.record()
		first := slices.IndexFunc(record, func(o order) bool { return o.confirmed() && o.photo })
		if first < 0 {
			return errPending
		}
		return d.whole(ctx, record[first].ended)
	})
	if ctx.Err() != nil {
		return
	}
	missing := d.missingTable(ctx)
	d.dropped = missing != ""
	close(d.started)
	if err != nil { // the nodes keep running, so that they can be asked for the cause
		d.sayf("The demo is not ready: %v\n", d.gaveUp(err))
		return
	}
	d.sayf(`
The demo is ready. A customer keeps ordering; watch the shop at http://%s/
In another terminal, kill a site with its node, load balancer and database:
  %[2]s demo kill city-a%[3]s
  %[2]s demo revive city-a%[3]s
Drop a table and restore it, or rehearse a restore in a sandbox:
  %[2]s demo drop-table%[3]s
  %[2]s drill to-remote --data-dir %[4]s
  %[2]s demo --help      (more failures)
Watch the cluster:
  %[2]s dashboard --data-dir %[4]s --node edge-r
  dig @127.0.0.3 -p %[5]d www.shop.example +short

%[6]s`, d.window.Addr(), d.Say, d.dirFlag(), d.Dir, d.Port, missing)
}

// command returns a command line for the last node that is not killed.
func (d *Demo) command(args string) string {
	node := sites[0].node
	for _, s := range sites {
		if d.faults.Load().alive(s.name) {
			node = s.node
		}
	}
	return fmt.Sprintf("pharos %s --data-dir %s --node %s", args, d.Dir, node)
}
