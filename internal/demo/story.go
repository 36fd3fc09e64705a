package demo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy/words"
)

// orderWithin limits the wait for an order that succeeds, after the nodes have noticed a failure.
const orderWithin = 30 * time.Second

// stock is the result of a search for the confirmed orders, at the sites that took the last one.
type stock struct {
	receipt
	orders, rows  int
	photos, files int
	elsewhere     int      // missing files that another site has
	only          []string // those sites
}

// story waits until an order succeeds, and describes the customer's orders since a time. If that
// is zero, it begins with the last outage.
func (d *Demo) story(ctx context.Context, since time.Time) (string, error) {
	now := time.Now()
	var record []order
	var missing string
	if await(ctx, orderWithin, func() error {
		record = d.customer.record()
		if n := len(record); n == 0 || !record[n-1].confirmed() || record[n-1].begun().Before(now) {
			if missing = d.missingTable(ctx); missing == "" {
				return errPending
			}
		}
		return nil
	}) != nil {
		return "", d.gaveUp(errors.New("the customer's orders still fail"))
	}
	if missing != "" {
		return missing, nil
	}
	if since.IsZero() {
		since = lastOutage(record)
	}
	text := outage(record, since)
	if since.IsZero() && d.dropped { // outage ignores the orders before the first confirmation
		text = "The customer's orders failed until the table was back, and succeed again.\n"
	}
	found, err := d.count(ctx, record)
	if err != nil {
		return text, fmt.Errorf("the orders can't be counted: %w", err)
	}
	return text + found.describe(lastReceipt(record, since)), nil
}

// lastOutage returns the start of the last series of orders that failed, or zero if there is none.
func lastOutage(record []order) (start time.Time) {
	for i, o := range record {
		if i > 0 && !o.confirmed() && record[i-1].confirmed() {
			start = o.begun()
		}
	}
	return start
}

// lastReceipt returns the receipt of the last order that was confirmed before a time.
func lastReceipt(record []order, before time.Time) receipt {
	for _, o := range slices.Backward(record) {
		if o.confirmed() && o.ended.Before(before) {
			return o.receipt
		}
	}
	return receipt{}
}

// outage describes the orders that failed since a time. Each gap lasts from the first order that
// failed until the next confirmation.
func outage(record []order, since time.Time) string {
	var failed int
	var total time.Duration
	var start time.Time
	opened := false // orders before the first confirmation met a demo that was starting
	for _, o := range record {
		opened = opened || o.confirmed()
		switch {
		case !opened, o.ended.Before(since):
		case !o.confirmed():
			if failed++; start.IsZero() {
				start = o.begun()
			}
		case !start.IsZero():
			total, start = total+o.ended.Sub(start), time.Time{}
		}
	}
	if failed == 0 {
		return "No order of the customer failed.\n"
	}
	return fmt.Sprintf("The customer's orders failed for %s, and succeed again.\n", words.Lag(total))
}

// count looks for the row and the photo of each confirmed order. The last order must be confirmed.
func (d *Demo) count(ctx context.Context, record []order) (stock, error) {
	s := stock{receipt: record[len(record)-1].receipt}
	rows, err := d.db.servers[siteIndex(s.Database)].orderIDs(ctx)
	if err != nil {
		return s, err
	}
	for _, o := range record {
		if !o.confirmed() {
			continue
		}
		s.orders++
		if rows[o.id] {
			s.rows++
		}
	}
	s.countPhotos(d.Dir, record)
	return s, nil
}

func (s *stock) countPhotos(demo string, record []order) {
	for _, o := range record {
		if !o.confirmed() || !o.photo {
			continue
		}
		s.photos++
		if hasPhoto(demo, s.Shop, o.id) {
			s.files++
		} else if hasPhoto(demo, o.Shop, o.id) {
			s.elsewhere++
			s.only = words.Unique(append(s.only, o.Shop))
		}
	}
}

// photos counts the photos of the orders before a time, at the site that serves the shop.
func (d *Demo) photos(before time.Time) string {
	record := d.customer.record()
	s := stock{receipt: lastReceipt(record, time.Now())}
	if s.Shop == "" {
		return ""
	}
	s.countPhotos(d.Dir, slices.DeleteFunc(slices.Clone(record), func(o order) bool { return o.ended.After(before) }))
	return fmt.Sprintf("The shop is at %s, which has %s photos.\n", s.Shop, of(s.files, s.photos))
}

func of(part, all int) string {
	return words.Thousands(int64(part)) + " of " + words.Thousands(int64(all))
}

func hasPhoto(demo, site string, id int64) bool {
	text, err := os.ReadFile(filepath.Join(uploadsDir(demo, site), photoName(id)))
	return err == nil && string(text) == photoOf(id)
}

func (s *server) orderIDs(ctx context.Context) (map[int64]bool, error) {
	conn, err := s.connectAsShop(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(ctx) }()
	result := conn.ExecParams(ctx, "SELECT id FROM orders", nil, nil, nil, nil).Read()
	ids := map[int64]bool{}
	for _, row := range result.Rows {
		ids[number(row[0])] = true
	}
	return ids, result.Err
}

// describe returns the lines of a story that say where the shop and its data are now.
func (s stock) describe(before receipt) string {
	place := func(was, is string) string {
		if was == "" || was == is {
			return "at " + is
		}
		return was + " → " + is
	}
	var b strings.Builder
	fmt.Fprintf(&b, "  shop     %s\n", place(before.Shop, s.Shop))
	fmt.Fprintf(&b, "  %s   %s, which has the rows of %s confirmed orders\n", databaseName, place(before.Database, s.Database), of(s.rows, s.orders))
	fmt.Fprintf(&b, "  uploads  %s, which has %s photos\n", place(before.Shop, s.Shop), of(s.files, s.photos))
	fmt.Fprintf(&b, "%s orders lost.", of(s.orders-s.rows, s.orders))
	if s.elsewhere == 1 {
		fmt.Fprintf(&b, " 1 photo is only at %s.", s.only[0])
	} else if s.elsewhere > 1 {
		fmt.Fprintf(&b, " %d photos are only at %s.", s.elsewhere, words.And(s.only))
	}
	return b.String() + "\n"
}
