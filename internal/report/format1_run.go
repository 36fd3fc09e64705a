package report

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// run1 has the fields of plan.Run that format 1 shows. Releases never change stored fields.
type run1 struct {
	ID, Plan, Database, Kind, Author, Reason, Owner, To, State, Problem string

	From, Services, Databases, Datasets, Sequence, Searched []string

	Unplanned, Diverted            bool
	DataLoss                       bool `json:"data_loss"`
	Started, Ended, Blocked, Moved time.Time

	RestoreAt time.Time `json:"restore_at"`
	Restores  []restore1
	Drill     *drill1 // nil for a real run
	Previous  string  `json:"previous_drill"`
	Unsafe    string  `json:"crash_unsafe"`
	Steps     []step1
	Confirmed []confirmation1
	Elsewhere map[string][]string
	CaughtUp  []instance1 `json:"caught_up"`
	Stray     []stray1
	Real      []stray1 `json:"real_losses"`
	Outage    struct {
		Failed time.Time
		TTL    time.Duration `json:"ttl_ns"`
		Goal   time.Duration `json:"goal_ns"`
	}
}

type step1 struct {
	Step, Result, Evidence string
	Started, Ended         time.Time
}

type restore1 struct {
	Dataset, Database, Store, Warning, Former string
	Point, Until                              time.Time
	Installed                                 bool
	Prepared                                  struct {
		LastCommit time.Time `json:"last_commit"`
		Size       int64     `json:"size_bytes"`
		Warnings   []string
	}
}

type instance1 struct{ Object, Site string }

// stray1 is the result of a search for lost transactions in the log of a former primary.
type stray1 struct{ Object, Site, Primary, Transactions, Error string }

// statement1 says that a server accepts no writes, with the facts that the operator was shown.
type statement1 struct {
	Object, Site, Role, Fault, Answer, Reopens string
	Since                                      time.Time
}

type confirmation1 struct {
	Author     string
	Method     string
	Warnings   []string
	At         time.Time
	Losses     []loss1
	Lost       []string
	Statements []statement1
}

type loss1 struct {
	Object, Condition, Donor string
	Since, Failed            time.Time
	AtMost                   time.Duration `json:"at_most_ns"`
	Lag                      time.Duration `json:"lag_ns"`
	Goal                     time.Duration `json:"goal_ns"`
	Sites                    []string
	Rest                     *loss1
}

func decodeRun1(e entry) (r run1, err error) {
	if e.Entry.Kind != policy.KindRun && e.Entry.Kind != policy.KindDrill {
		return r, fmt.Errorf("found an entry of the kind %q, expected a run or a drill", e.Entry.Kind)
	}
	if err := json.Unmarshal(e.Entry.Value, &r); err != nil {
		return r, fmt.Errorf("the record of %s can't be read: %w", e.Entry.Key, err)
	}
	// The kind of the entry determines the role of its author, so the record must not claim another kind.
	if drill := e.Entry.Kind == policy.KindDrill; r.ID != e.Entry.Key || drill != (r.Kind == "drill") || drill != (r.Drill != nil) {
		return r, fmt.Errorf("found the record of %s %q in the entry %s %s", r.Kind, r.ID, e.Entry.Kind, e.Entry.Key)
	}
	// Other nodes than its owner can only request a drill.
	if author := string(e.Entry.Stamp.Node); r.Drill != nil && author != r.Owner && (len(r.Steps) > 0 || r.Drill.Result != "" || r.State != "running") {
		return r, fmt.Errorf("found the drill %s signed by %s, expected its node %s", r.ID, author, r.Owner)
	}
	return r, nil
}

// step returns the zero value if a step has not begun.
func (r run1) step(name string) step1 {
	if i := slices.IndexFunc(r.Steps, func(s step1) bool { return s.Step == name }); i >= 0 {
		return r.Steps[i]
	}
	return step1{}
}

func (r run1) planned() bool { return r.Kind != "failover" && !r.Unplanned }

func (r run1) promoted() bool {
	result := r.step("promote").Result
	return result == "ok" || result == "partial" || !r.Moved.IsZero()
}

func (r run1) outcome() cell1 {
	if r.Drill != nil {
		return r.drillOutcome()
	}
	return verdict1(r.State)
}

// facts returns names and values. Empty values are not shown.
func (r run1) facts() [][2]string {
	drillNode, kept, datasets := "", "", slices.Clone(r.Datasets)
	if r.Drill != nil {
		drillNode, kept, r.RestoreAt = "on copies, in a sandbox on "+r.Owner, time1(r.Drill.KeptUntil), r.Drill.Time
	}
	for _, s := range r.Restores {
		datasets = append(datasets, s.Dataset)
	}
	list := [][2]string{
		{"Plan", r.Plan},
		{"Sites", "from " + list1(r.From) + " to " + r.To + when1(r.Unplanned, ", unplanned")},
		{"Rehearsed", drillNode},
		{"Services", list1(r.Services)},
		{"Databases", cmp.Or(list1(r.Databases), r.Database)},
		{"Datasets", list1(datasets)},
		{"Started", time1(r.Started) + " by " + r.Author + when1(r.DataLoss, ", with --break-glass data-loss")},
		{"Reason", r.Reason},
		{"Restore to", precise1(r.RestoreAt)},
		{"Kept until", kept},
		{"Ended", cmp.Or(when1(!r.Ended.IsZero(), time1(r.Ended)+", after "+duration1(r.Ended.Sub(r.Started))), "not yet, when the entry was written")},
		{"Problem", r.Problem},
		{"Answers", when1(r.Diverted, "an override or a reachable node still gave other answers")},
	}
	for _, service := range slices.Sorted(maps.Keys(r.Elsewhere)) {
		list = append(list, [2]string{"Answers", service + " is at " + cmp.Or(list1(r.Elsewhere[service]), "other addresses") + " instead of " + r.To})
	}
	return list
}

// result1 returns a row of goals and results. measured is negative if it is not known.
func result1(objective string, goal, measured time.Duration, result string) []cell1 {
	verdict := "met"
	switch {
	case goal == 0:
		return []cell1{text1(objective), short1("none"), text1(result), short1("-")}
	case measured < 0:
		verdict = "not known"
	case measured > goal:
		verdict = "missed"
	}
	return []cell1{text1(objective), short1(exact1(goal)), text1(result), verdict1(verdict)}
}

const unknown1 = time.Duration(-1)

func (r run1) results() [][]cell1 {
	if r.Drill != nil {
		return r.drillResults()
	}
	outage, text := r.outage()
	if !r.Moved.IsZero() && (r.Diverted || r.step("verify").Result == "skipped") {
		text += ". It may have lasted longer: the run has not proven that all clients reached a healthy service"
		if outage <= r.Outage.Goal {
			outage = unknown1
		}
	}
	rows := [][]cell1{result1("Outage (RTO)", r.Outage.Goal, outage, text)}
	if promote := r.step("promote"); (r.planned() || r.interrupts()) && r.promoted() && !r.Blocked.IsZero() && !promote.Ended.IsZero() {
		rows = append(rows, result1("Blocked writes", 0, 0, duration1(promote.Ended.Sub(r.Blocked))))
	}
	switch {
	case !r.promoted():
		return rows
	case r.planned():
		return append(rows, r.plannedLoss())
	}
	for _, l := range r.losses() {
		row := result1("Data loss (RPO) of "+l.Object, l.Goal, l.measured(), l.String())
		if l.Condition == "earlier time" || l.Condition == "earlier point" {
			row[1], row[3] = short1("does not apply"), short1("-")
		}
		rows = append(rows, row)
	}
	for _, s := range r.Real {
		rows = append(rows, result1("Real data loss of "+s.Object, 0, 0, s.String()))
	}
	return rows
}

// interrupts reports whether an unplanned run has replaced the data of services that had not failed.
func (r run1) interrupts() bool {
	return !r.planned() && r.Outage.Failed.IsZero() && len(r.Restores) > 0
}

// outage returns the time without service, and its description.
func (r run1) outage() (time.Duration, string) {
	from, cause := r.Outage.Failed, "the first failed check"
	if r.planned() {
		from, cause = r.Blocked, "the fence"
	} else if r.interrupts() {
		from, cause = cmp.Or(r.Blocked, r.step("fence").Started), "the fence (no failure was detected before)"
	}
	switch {
	case r.Moved.IsZero():
		return unknown1, "the run has not moved the clients" + when1(!from.IsZero(), "; "+cause+" was at "+time1(from))
	case from.IsZero() && r.planned():
		return 0, "none"
	case from.IsZero():
		return unknown1, "its start is not known; all nodes answered with " + r.To + " at " + time1(r.Moved)
	}
	d := r.Moved.Sub(from) + r.Outage.TTL
	return d, fmt.Sprintf("%s from %s at %s, including a DNS TTL of %s", duration1(d), cause, time1(from), exact1(r.Outage.TTL))
}

func (r run1) plannedLoss() []cell1 {
	text, verdict := "none", "met"
	switch {
	case len(r.Stray) > 0:
		text, verdict = r.Stray[0].String(), "missed"
		for _, s := range r.Stray[1:] {
			text += "; " + s.String()
		}
	case slices.ContainsFunc(r.Databases, func(name string) bool { return !slices.Contains(r.Searched, name) }):
		text, verdict = "the log of the former primary has not been searched", "not known"
	}
	// No run checks that the applications have stopped writing files.
	files := when1(len(r.Datasets) > 0, ". Files of "+list1(r.Datasets)+" that were written after the last copy, or to a store other than its source, are missing")
	for _, s := range r.Restores {
		files += when1(s.Database == "", ". Files of "+s.Dataset+" that were written after the last recovery point are only at the source")
	}
	if files != "" && verdict == "met" {
		text, verdict = "none was found", cmp.Or(when1(len(r.Databases) > 0, "met for databases"), "not known")
	}
	text += when1(r.Unsafe != "" && len(r.Stray) == 0, ". "+r.Unsafe+" can have lost rows in a crash, which no log shows") + files
	return []cell1{text1("Data loss"), short1("no loss"), text1(text), verdict1(verdict)}
}

// losses returns the last confirmed loss of each object, less the data that came from a donor.
func (r run1) losses() (list []loss1) {
	for _, c := range r.Confirmed {
		for _, l := range c.Losses {
			if l.Rest != nil && slices.Contains(r.CaughtUp, instance1{l.Object, l.Donor}) {
				l = *l.Rest
			}
			list = append(slices.DeleteFunc(list, func(earlier loss1) bool { return earlier.Object == l.Object }), l)
		}
	}
	return list
}

// measured returns the time by which the target was behind, if the loss has such a bound.
func (l loss1) measured() time.Duration {
	if slices.Contains([]string{"source failed", "is primary", "primary works", "services work"}, l.Condition) || l.restored() && !l.Failed.IsZero() {
		return max(l.AtMost, l.Lag)
	}
	return unknown1
}

// restoredEnds1 describes the end of restored data, by the condition of its loss.
var restoredEnds1 = map[string]string{
	"earlier time": "the chosen time", "earlier point": "the last recovery point before the chosen time",
	"end of log": "the end of the stored log", "last point": "the last recovery point",
}

func (l loss1) restored() bool { return restoredEnds1[l.Condition] != "" }

func (l loss1) String() string {
	all, sites := "all changes since "+time1(l.Since), list1(l.Sites)
	bound := fmt.Sprintf(". If the source accepted no writes after %s, that is %s", time1(l.Failed), cmp.Or(when1(l.AtMost > 0, "at most "+exact1(l.AtMost)), "none"))
	if l.restored() {
		return all + ", " + restoredEnds1[l.Condition] + when1(!l.Failed.IsZero(), bound)
	}
	switch l.Condition {
	case "source failed":
		return all + bound
	case "is primary":
		return "none: the target was the primary"
	case "never measured":
		return "not known: its lag was never measured"
	case "never copied":
		return "not known: it was never copied completely"
	case "no primary":
		return all + ". The time at which the primary failed is not known"
	case "primary works":
		return fmt.Sprintf("up to %s. The primary at %s still worked, and the replica was %s behind", all, sites, exact1(l.Lag))
	case "primary answers":
		return fmt.Sprintf("up to %s. The primary at %s answered with an error, and may have accepted writes", all, sites)
	case "services work":
		return fmt.Sprintf("up to %s. The services still worked, and the copy was %s behind", all, exact1(l.Lag))
	case "diverged":
		return "the changes that only " + sites + " had accepted"
	case "promoted", "moved":
		return "all changes made at " + sites + " since " + time1(l.Since)
	}
	return cmp.Or(when1(!l.Since.IsZero(), "up to "+all), "not known") + " (" + l.Condition + ")"
}

func (s stray1) String() string {
	switch former := s.Object + " at " + s.Site; {
	case s.Error != "":
		return "not known, because the log of " + former + " could not be searched: " + s.Error
	case s.Transactions == "":
		return "none: " + s.Primary + " has all transactions in the log of " + former
	default:
		return former + " has transactions that " + s.Primary + " lacks (" + s.Transactions + ")"
	}
}

func (c confirmation1) sentences() (list []string) {
	for _, w := range c.Warnings {
		list = append(list, "Warning: "+w)
	}
	if c.Method != "" {
		list = append(list, c.Method)
	}
	for _, l := range c.Losses {
		list = append(list, "Data loss of "+l.Object+": "+l.String()+when1(l.Rest != nil, ". Less if the target catches up from "+l.Donor))
	}
	if len(c.Lost) > 0 {
		list = append(list, "The run declares "+list1(c.Lost)+" lost")
	}
	for _, s := range c.Statements {
		list = append(list, s.Object+" at "+s.Site+" accepts no writes (Pharos could not check this)"+
			when1(s.Role != "", ". Last known role: "+s.Role)+
			when1(s.Fault != "", ". Fault: "+s.Fault+when1(!s.Since.IsZero(), " since "+time1(s.Since)))+
			when1(s.Answer != "", ". But the server ran, and answered: "+s.Answer)+
			when1(s.Reopens != "", ". The server had to be stopped, because a node there could lift the fence of "+s.Reopens))
	}
	return list
}

// row describes restored data. Once the step promote has begun, a node may have installed it without reporting that.
func (s restore1) row(promoting bool) []cell1 {
	state, size := "not restored", "-"
	if !s.Prepared.LastCommit.IsZero() || s.Prepared.Size > 0 { // a log may have no commit
		state = cmp.Or(when1(s.Installed, "in place"), when1(promoting, "prepared, and not known to be in place"), "prepared, but not in place")
		state += when1(s.Database != "" && !s.Prepared.LastCommit.IsZero(), ". Last commit: "+precise1(s.Prepared.LastCommit))
		size = size1(s.Prepared.Size)
	}
	state += when1(s.Former != "", ". Former data: "+s.Former)
	state += warnings1(append([]string{s.Warning}, s.Prepared.Warnings...))
	return s.cells(size, state)
}

var restoreColumns1 = []string{"Dataset", "Store", "Recovery point", "Complete to", "Size", "State"}

func (s restore1) cells(size, state string) []cell1 {
	return []cell1{text1(s.Dataset), text1(s.Store), text1(cmp.Or(time1(s.Point), "not chosen")), text1(cmp.Or(precise1(s.Until), "-")), short1(size), text1(state)}
}

func warnings1(list []string) (text string) {
	for _, w := range slices.Compact(slices.Clone(list)) {
		text += when1(w != "", ". Warning: "+w)
	}
	return text
}
