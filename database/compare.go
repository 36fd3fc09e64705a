package database

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Comparison is the result of comparing the tables of a replica with those of its primary.
type Comparison struct {
	Database    string        `json:"database"`
	Primary     policy.SiteID `json:"primary"`
	Replica     policy.SiteID `json:"replica"`
	Tables      int           `json:"tables"` // whose rows were compared
	Rows        int64         `json:"rows"`   // of the primary that were compared
	Differences []Difference  `json:"differences"`
	NotCompared []Omission    `json:"not_compared"`
	// Error is the reason why the comparison has ended early; "" if it has not.
	Error string `json:"error,omitempty"`
}

// DifferenceKind is the way in which a replica differs from its primary.
type DifferenceKind string

// The kinds of differences.
const (
	RowChanged   DifferenceKind = "changed"
	RowMissing   DifferenceKind = "missing" // at the replica
	RowExtra     DifferenceKind = "extra"
	RangeDiffers DifferenceKind = "range" // it has no key, or too many rows to list them
	TableMissing DifferenceKind = "table-missing"
	TableExtra   DifferenceKind = "table-extra"
	TableDiffers DifferenceKind = "definition" // of its columns or its key
)

// Difference is a row, a range of rows or a table that differs.
type Difference struct {
	Table  string         `json:"table"`
	Kind   DifferenceKind `json:"kind"`
	Where  string         `json:"where,omitempty"` // such as "id = 7"; "" for a whole table
	Detail string         `json:"detail,omitempty"`
}

// String returns the difference as a statement.
func (d Difference) String() string {
	text := map[DifferenceKind]string{
		RowChanged: "the row has other values", RowMissing: "the replica lacks the row", RowExtra: "only the replica has the row",
		RangeDiffers: "the rows differ", TableMissing: "the replica lacks the table", TableExtra: "only the replica has the table",
		TableDiffers: "the definitions differ",
	}[d.Kind]
	return d.Table + words.Prefix(", ", d.Where) + ": " + text + words.Prefix(": ", d.Detail)
}

// Omission is a part of a database that was not compared.
type Omission struct {
	Table  string `json:"table"`
	Where  string `json:"where,omitempty"` // "" for a whole table
	Reason string `json:"reason"`
	// Failed reports a fault that needs a repair, such as a damaged table or a missing privilege.
	Failed bool `json:"failed,omitempty"`
}

// String returns the part with the reason.
func (o Omission) String() string { return o.Table + words.Prefix(", ", o.Where) + ": " + o.Reason }

// Failures returns the parts that were not compared because of a fault.
func (c Comparison) Failures() []Omission {
	return slices.DeleteFunc(slices.Clone(c.NotCompared), func(o Omission) bool { return !o.Failed })
}

// CompareProgress is the state of a running comparison.
type CompareProgress struct {
	Database string        `json:"database"`
	Replica  policy.SiteID `json:"replica"`
	Rows     int64         `json:"rows"`
	Total    int64         `json:"total"` // estimated by the server; 0 if it is not known yet
}

// Share returns the part that is done, from 0 to 0.99.
func (p CompareProgress) Share() float64 {
	return min(0.99, float64(p.Rows)/float64(max(p.Total, p.Rows, 1)))
}

// String returns a line for a progress bar.
func (p CompareProgress) String() string {
	return fmt.Sprintf("comparing %s at %s: %.0f%%, %s rows", p.Database, p.Replica, 100*p.Share(), words.Thousands(p.Rows))
}

// comparison has the state of Config.Compare.
type comparison struct {
	config           Config
	primary, replica Member
	report           func(CompareProgress)

	mu     sync.Mutex // guards the fields below while a table is read
	result Comparison
	total  int64
}

// ComparableReplicas returns the sites of the members that should replicate from the present primary.
func (d Config) ComparableReplicas(ctx context.Context) (sites []policy.SiteID, _ error) {
	primary, err := d.writablePrimary(ctx)
	for _, m := range d.Members {
		if m.Site != primary.Site && !m.RestoreOnly {
			sites = append(sites, m.Site)
		}
	}
	if err == nil && len(sites) == 0 {
		err = fmt.Errorf("%s has no replica to compare", d.Name)
	}
	return sites, err
}

// writablePrimary returns the member that accepts writes, using the account compare.
func (d Config) writablePrimary(ctx context.Context) (Member, error) {
	members := slices.DeleteFunc(slices.Clone(d.Members), func(m Member) bool { return m.Compare.File == "" })
	observed := Observe(ctx, d.Engine, words.Each(members, func(m Member) Login { return m.Compare }))
	for i := range observed {
		if errors.Is(observed[i].Err, fs.ErrNotExist) {
			return Member{}, fmt.Errorf("%w: run pharos databases setup %s --compare NODE, and install the file of that node", observed[i].Err, d.Name)
		}
		observed[i].Name = string(members[i].Site)
	}
	if len(members) < 2 {
		return Member{}, fmt.Errorf("a comparison needs two members of %s with an address or a compare_dsn_file", d.Name)
	}
	primary, err := CurrentPrimary(observed)
	if err != nil {
		return Member{}, err
	}
	return members[slices.IndexFunc(members, func(m Member) bool { return string(m.Site) == primary.Name })], nil
}

// Compare compares all tables of the replica at a site with those of the primary, while clients write. It only reads. It ends
// early if the primary blocks writes or changes. The calls of report do not overlap, and must return at once.
func (d Config) Compare(ctx context.Context, site policy.SiteID, report func(CompareProgress)) Comparison {
	c := &comparison{config: d, report: report, result: Comparison{Database: d.Name, Replica: site, Differences: []Difference{}, NotCompared: []Omission{}}}
	if err := c.run(ctx); err != nil {
		c.result.Error = words.OneLine(cmp.Or(ctx.Err(), err).Error())
	}
	slices.SortStableFunc(c.result.Differences, func(a, b Difference) int { return inOrder(a.Table, a.Where, b.Table, b.Where) })
	slices.SortStableFunc(c.result.NotCompared, func(a, b Omission) int { return inOrder(a.Table, a.Where, b.Table, b.Where) })
	return c.result
}

// inOrder compares two places. Shorter keys come first, so that numbers ascend.
func inOrder(tableA, whereA, tableB, whereB string) int {
	return cmp.Or(cmp.Compare(tableA, tableB), cmp.Compare(len(whereA), len(whereB)), cmp.Compare(whereA, whereB))
}

func (c *comparison) run(ctx context.Context) (err error) {
	c.primary, err = c.config.writablePrimary(ctx)
	if err != nil {
		return err
	}
	c.result.Primary = c.primary.Site
	i := slices.IndexFunc(c.config.Members, func(m Member) bool { return m.Site == c.result.Replica && m.Compare.File != "" })
	if i < 0 {
		return fmt.Errorf("there is no member at %s with an address or a compare_dsn_file", c.result.Replica)
	}
	c.replica = c.config.Members[i]
	switch {
	case c.replica.Site == c.primary.Site:
		return fmt.Errorf("the member at %s is the primary, expected a replica", c.replica.Site)
	case c.replica.RestoreOnly:
		return fmt.Errorf("the member at %s has replica: false, expected a replica", c.replica.Site)
	}
	if err = c.compareServers(ctx); err != nil && len(c.result.Differences) == 0 {
		return err
	}
	// After a promotion, the replica follows another server than the former primary, which may still accept writes.
	now, unsure := c.config.writablePrimary(ctx)
	if unsure == nil && now.Site != c.primary.Site {
		unsure = fmt.Errorf("the primary has moved from %s to %s meanwhile", c.primary.Site, now.Site)
	}
	if unsure != nil {
		c.result.Differences = []Difference{}
	}
	return cmp.Or(unsure, err)
}

// compareServers first compares the definitions in all catalogs, which gives the total for the progress, and then the rows.
func (c *comparison) compareServers(ctx context.Context) error {
	var catalogs []catalog
	err := c.withLinks(ctx, "", 1, func(l []*link) (err error) {
		if err = l[0].checkPrivileges(ctx); err != nil {
			return err
		}
		if catalogs, err = l[0].primary.catalogs(ctx); err != nil {
			return err
		}
		return l[0].await(ctx) // the replica may not have the newest catalog yet
	})
	tables := make([][]*table, len(catalogs))
	for i := 0; i < len(catalogs) && err == nil; i++ {
		if catalogs[i].closed {
			c.omit(Omission{Table: catalogs[i].name + ".*", Reason: "the database accepts no connections"})
			continue
		}
		err = c.withLinks(ctx, catalogs[i].name, 1, func(l []*link) (err error) {
			tables[i], err = c.compareDefinitions(ctx, l[0])
			return err
		})
		if e, is := errors.AsType[*Error](err); is && (e.Fault == LoginRejected || e.Fault == PrivilegeMissing) {
			c.omit(Omission{Table: cmp.Or(catalogs[i].name, "*") + ".*", Reason: words.OneLine(err.Error()), Failed: true})
			err = nil
		}
	}
	for i := 0; i < len(catalogs) && err == nil; i++ {
		if len(tables[i]) > 0 {
			err = c.withLinks(ctx, catalogs[i].name, parallelRanges, func(l []*link) error { return c.compareTables(ctx, l, tables[i]) })
		}
	}
	return err
}

// withLinks calls f with n links to a catalog.
func (c *comparison) withLinks(ctx context.Context, catalog string, n int, f func([]*link) error) error {
	links := make([]*link, n)
	for i := range links {
		primary, err := openSide(ctx, c.config.Engine, c.primary, catalog)
		if err != nil {
			return err
		}
		defer primary.close()
		replica, err := openSide(ctx, c.config.Engine, c.replica, catalog)
		if err != nil {
			return err
		}
		defer replica.close()
		links[i] = &link{primary, replica, c.config.Engine}
	}
	return f(links)
}

// compareDefinitions returns the tables whose rows can be compared.
func (c *comparison) compareDefinitions(ctx context.Context, l *link) (equal []*table, _ error) {
	known := map[*side]map[string]*table{}
	differ, changing, err := l.settle(ctx, thorough, func(s *side, _ []string) (_ map[string]string, err error) {
		known[s], err = s.tables(ctx)
		definitions := map[string]string{}
		for name, t := range known[s] {
			definitions[name] = fmt.Sprint(t.definition())
		}
		return definitions, err
	})
	if err != nil {
		return nil, err
	}
	all := maps.Clone(known[l.replica])
	maps.Copy(all, known[l.primary])
	for _, name := range slices.Sorted(maps.Keys(all)) {
		t, ours, theirs := all[name], known[l.primary][name], known[l.replica][name]
		switch _, differs := differ[name]; {
		case differs && theirs == nil:
			c.differ(Difference{Table: t.name, Kind: TableMissing})
		case differs && ours == nil:
			c.differ(Difference{Table: t.name, Kind: TableExtra})
		case differs:
			c.differ(Difference{Table: t.name, Kind: TableDiffers, Detail: ours.unlike(theirs)})
			c.omit(Omission{Table: t.name, Reason: "the definitions differ"})
		case ours == nil: // it was dropped meanwhile
		case slices.Contains(changing, name):
			c.omit(Omission{Table: t.name, Reason: definitionChanged})
		case t.skipped != "":
			c.omit(Omission{Table: t.name, Reason: t.skipped})
		default:
			equal, c.total = append(equal, t), c.total+t.estimate
		}
	}
	return equal, nil
}

const definitionChanged = "it was altered or dropped meanwhile"

// compareTables compares the rows of tables. A table that can't be read does not end the comparison.
func (c *comparison) compareTables(ctx context.Context, links []*link, tables []*table) error {
	for _, t := range tables {
		err := c.compareRows(ctx, links, t)
		e, is := errors.AsType[*Error](err)
		switch {
		case err == nil:
			if t.partly != "" {
				c.omit(Omission{Table: t.name, Reason: t.partly})
			}
			continue
		case !is || e.Fault != StatementFailed && e.Fault != PrivilegeMissing:
			return err
		}
		o := Omission{Table: t.name, Reason: words.OneLine(err.Error()), Failed: true}
		now, err := links[0].primary.tables(ctx)
		if err != nil {
			return err
		}
		if now[t.quoted] == nil || !slices.Equal(now[t.quoted].definition(), t.definition()) {
			o.Reason, o.Failed = definitionChanged, false
		}
		c.omit(o)
	}
	return nil
}

func (c *comparison) differ(d Difference) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.result.Differences = append(c.result.Differences, d)
}

func (c *comparison) omit(o Omission) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.result.NotCompared = append(c.result.NotCompared, o)
}

// count adds compared rows, and reports the progress.
func (c *comparison) count(rows int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.result.Rows += rows
	c.report(CompareProgress{c.config.Name, c.replica.Site, c.result.Rows, c.total})
}
