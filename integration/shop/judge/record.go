// Package judge compares everything that Pharos showed or sent during a night with the record of a
// customer, and with the contents of the servers. It starts nothing and has no clock.
//
// Each file has the rules for one kind of statement. docs/shop.md lists them.
package judge

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/replication"
)

// Record is everything that was observed during a night. All lists are in the order of time.
type Record struct {
	// The facts.
	Orders   []Order
	Steps    []Step
	Notes    []Step              // results of planned work, for the timeline
	Rows     map[string]*History // of the database server at each site
	Files    map[string]*History // of the store at each site
	Mistakes []Mistake
	Healthy  []Healthy
	Morning  Morning

	// The statements of Pharos.
	Views         []View
	Notifications []alert.Event
	Runs          []plan.Run
	Commands      []Command
	Attempts      []Command // planned work that may fail; only the advice in its errors is judged
	Restores      []Restore

	StoreSites    map[string]string // the site of each store
	FilesNeedRows bool              // the customer finds a file only through its row
}

// Order is one attempt of the customer.
type Order struct {
	ID           int
	Began, Ended time.Time
	Row, File    string // sites that acknowledged the row and the file; "" if the order failed
	Error        string // "" if the order was acknowledged
	Unresolved   bool   // the resolver gave no answer, or SERVFAIL
}

// Step is a failure, a repair or planned work.
type Step struct {
	At    time.Time
	Text  string
	Fault bool // it can break something, or change it while the operator works
	// CutOff has the sites that have power, but no link to another after it.
	CutOff []string
}

// History is the content of a database server or a store over time.
type History struct {
	Inspections []Inspection
	FirstSeen   map[int]time.Time // for each order, the time of the first inspection that found it
}

// Inspection is one successful read of all orders at a place.
type Inspection struct {
	Began    time.Time
	Writable bool  // the database server accepts writes of the shop
	Gone     []int // orders that an earlier inspection found, and this one did not; sorted
}

// Add records an inspection that found some orders.
func (h *History) Add(i Inspection, orders []int) {
	for _, id := range orders {
		if _, seen := h.FirstSeen[id]; !seen {
			h.FirstSeen[id] = i.Began
		}
	}
	if len(orders) < len(h.FirstSeen) {
		slices.Sort(orders)
		i.Gone = slices.DeleteFunc(slices.Sorted(maps.Keys(h.FirstSeen)), func(id int) bool {
			_, found := slices.BinarySearch(orders, id)
			return found
		})
	}
	h.Inspections = append(h.Inspections, i)
}

// next returns the index of the first inspection that began after a time, or the number of inspections.
func (h *History) next(t time.Time) int {
	i, _ := slices.BinarySearchFunc(h.Inspections, t, func(i Inspection, t time.Time) int { return i.Began.Compare(t) })
	return i
}

// after returns the first inspection that began after a time. found is false if there is none.
func (h *History) after(t time.Time) (i Inspection, found bool) {
	if next := h.next(t); next < len(h.Inspections) {
		return h.Inspections[next], true
	}
	return i, false
}

// lacking returns a function that reports whether an order was certainly not there at a time: it had
// not arrived at the next inspection, or was gone both before and after that time.
func (h *History) lacking(t time.Time) func(id int) bool {
	next := h.next(t)
	if next == len(h.Inspections) {
		return func(int) bool { return false }
	}
	before, after := h.Inspections[max(0, next-1)], h.Inspections[next]
	return func(id int) bool {
		first, seen := h.FirstSeen[id]
		return !seen || first.After(after.Began) || before.lost(id) && after.lost(id)
	}
}

func (i Inspection) lost(id int) bool {
	_, gone := slices.BinarySearch(i.Gone, id)
	return gone
}

// Mistake is the time from the drop of the table of orders until its restore. No health check can
// detect it. The operator gives up the orders after RestoredTo.
type Mistake struct {
	Period
	RestoredTo time.Time
}

// Healthy is a time in which all parts and links work.
type Healthy struct {
	Period
	Repaired bool // it begins with a repair or a command, so alarms need time to end
}

// Morning has the orders that the customer finds after the night, and after all repairs.
type Morning struct {
	At          time.Time // the end of the wait for rest
	Rows, Files []int     // at the servers that acknowledged the last order
}

// View is the status of one node at one time.
type View struct {
	Node      string
	Asked, At time.Time // of the request and of the last response
	Summary   summary.Summary
	Databases []lag.Status
	Failovers []failover.Overview
	Datasets  []replication.Status
	Runs      []plan.Run // that have not ended
	Answer    string     // the site in the node's DNS answer; "" if there is none
}

// Command is a command that Pharos suggested, and the operator ran.
type Command struct {
	Period
	Node, Text     string
	Exit           int
	Stdout, Stderr string
	Declined       bool // the operator could not confirm a statement
}

// Restore is a restore of rows or of files, to a time that Pharos listed.
type Restore struct {
	Dataset string
	Period         // From: it must have all earlier orders. To: it must have no later one
	Site    string // of the files in the recovery point; "" for the database
	Orders  []int  // that the restore has
	Error   string // "" if it succeeded
}

// Period is the time between two others.
type Period struct{ From, To time.Time }

func (p Period) length() time.Duration     { return p.To.Sub(p.From) }
func (p Period) contains(t time.Time) bool { return !t.Before(p.From) && !t.After(p.To) }
func (p Period) overlaps(q Period) bool    { return p.From.Before(q.To) && q.From.Before(p.To) }

func (p Period) String() string {
	return fmt.Sprintf("from %s for %s", clock(p.From), p.length().Round(100*time.Millisecond))
}

func clock(t time.Time) string { return t.UTC().Format("15:04:05.0") }

// acknowledged returns the orders that succeeded and meet a condition.
func (r *Record) acknowledged(condition func(Order) bool) []Order {
	var list []Order
	for _, o := range r.Orders {
		if o.Error == "" && condition(o) {
			list = append(list, o)
		}
	}
	return list
}

// lastAcknowledged returns the end of the last order that had succeeded before a time, or zero.
func (r *Record) lastAcknowledged(before time.Time) time.Time {
	for i := len(r.Orders) - 1; i >= 0; i-- {
		if o := &r.Orders[i]; o.Error == "" && o.Ended.Before(before) {
			return o.Ended
		}
	}
	return time.Time{}
}

// outages returns the periods of more than a second in which orders failed and none was acknowledged.
func (r *Record) outages() []Period {
	if len(r.Orders) == 0 {
		return nil
	}
	times := []time.Time{r.Orders[0].Began, r.Orders[len(r.Orders)-1].Began}
	for _, o := range r.acknowledged(func(Order) bool { return true }) {
		times = append(times, o.Ended)
	}
	slices.SortFunc(times, time.Time.Compare)
	var list []Period
	for i := 1; i < len(times); i++ {
		p := Period{times[i-1], times[i]}
		failed := func(o Order) bool { return o.Error != "" && p.contains(o.Began) }
		if p.length() > time.Second && slices.ContainsFunc(r.Orders, failed) {
			list = append(list, p)
		}
	}
	return list
}

// usualOrder returns the median duration of the acknowledged orders, or 0 if there are none.
func (r *Record) usualOrder() time.Duration {
	var durations []time.Duration
	for _, o := range r.acknowledged(func(Order) bool { return true }) {
		durations = append(durations, o.Ended.Sub(o.Began))
	}
	if len(durations) == 0 {
		return 0
	}
	slices.Sort(durations)
	return durations[len(durations)/2]
}

// describe returns the number and the times of some orders.
func describe(orders []Order) string {
	first, last := orders[0], orders[len(orders)-1]
	return fmt.Sprintf("%d orders (%d at %s to %d at %s)", len(orders), first.ID, clock(first.Ended), last.ID, clock(last.Ended))
}
