package cluster

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Record is an event in the audit chain of the node where it happened.
type Record struct {
	Time    time.Time `json:"time"`
	Who     string    `json:"who"`     // the operator, or "machine"
	What    string    `json:"what"`    // "order", "configuration", "target", "service"
	Subject string    `json:"subject"` // changed object
	Before  string    `json:"before,omitempty"`
	After   string    `json:"after,omitempty"`
	Why     string    `json:"why,omitempty"`
	// Count is the number of changes that the record combines. Since and Before describe the first
	// change, After the last. Count is 0 for a single change, which has Since only if it was
	// recorded late.
	Count int       `json:"count,omitempty"`
	Since time.Time `json:"since,omitzero"`
	// ClockDoubted reports that Time may be wrong: the node did not trust its clock.
	ClockDoubted bool   `json:"clock_doubted,omitempty"`
	Cut          *Cut   `json:"cut,omitempty"`  // summary of deleted records
	Prev         string `json:"prev,omitempty"` // hash of the previous record, hexadecimal; "" at the start of a chain
}

// Cut summarizes the records that retention has deleted: First to Through, and all earlier records.
type Cut struct {
	First   uint64    `json:"first"`
	Through uint64    `json:"through"`
	Hash    string    `json:"hash"`    // of the record Through; the next record has it as Prev
	Records int       `json:"records"` // number of records deleted since the chain began
	From    time.Time `json:"from"`    // time of the oldest deleted record
	To      time.Time `json:"to"`
}

// AuditConfig holds the settings of an Audit.
type AuditConfig struct {
	Chain   string        // see NewChain; kept in the data folder
	Clock   *Clock        // stamps the records
	Records int           // number of records to keep; each takes 1 to 2 KB of memory on every node; 0: 5,000
	Age     time.Duration // retention time; 0: 400 days
	Fold    time.Duration // window in which repeated automatic changes of a subject are combined; 0: 1 min
	// ClockTrusted reports whether records may be deleted by their age at now; nil: always.
	ClockTrusted func(now time.Time) bool
}

// Audit writes the hash chain of a node. Each record contains the hash of the previous record, so
// that Verify detects removed and altered records. Audit returns entries; the caller seals them.
type Audit struct {
	cfg    AuditConfig
	number uint64 // of the newest record
	head   string // its hash
	kept   []kept // oldest first
	cut    Cut
	folds  map[string]*fold
}

type kept struct {
	number uint64
	time   time.Time
	hash   string
	// ages is the time from which the age counts: that of the first record with a trusted time from
	// this record on. It is zero until there is such a record.
	ages time.Time
}

// fold combines the changes of a subject that follow the first foldAfter changes.
type fold struct {
	until time.Time
	alone int    // number of changes that got their own records
	rec   Record // Count is 0 if no change is pending
}

const (
	maxText   = 2000
	maxFolds  = 10000
	foldAfter = 4
)

// NewChain returns a random name for a chain. A data folder gets a name at its first start, and a
// new name after it was restored from an older copy.
func NewChain(node policy.NodeID) string {
	var b [8]byte
	rand.Read(b[:])
	return string(node) + "/" + hex.EncodeToString(b[:])
}

// NewAudit continues the chain after its newest record in held.
func NewAudit(cfg AuditConfig, held []policy.Entry) (*Audit, error) {
	if cfg.Records == 0 {
		cfg.Records = 5_000
	}
	if cfg.Age == 0 {
		cfg.Age = 400 * 24 * time.Hour
	}
	if cfg.Fold == 0 {
		cfg.Fold = time.Minute
	}
	if cfg.ClockTrusted == nil {
		cfg.ClockTrusted = func(time.Time) bool { return true }
	}
	if !strings.HasPrefix(cfg.Chain, string(cfg.Clock.Node)+"/") {
		return nil, fmt.Errorf("audit chain %q: a name of node %s expected", cfg.Chain, cfg.Clock.Node)
	}
	a := &Audit{cfg: cfg, folds: map[string]*fold{}}
	for _, e := range chainOf(cfg.Chain, held) {
		a.extend(e)
	}
	return a, nil
}

// extend makes an existing record the head of the chain.
func (a *Audit) extend(e policy.Entry) {
	_, number, _ := parseRecordKey(e.Key)
	rec, _ := decodeRecord(e)
	a.number, a.head = number, recordHash(e)
	a.keepHead(rec)
	if rec.Cut != nil {
		a.cut = *rec.Cut
	}
}

// keepHead adds the newest record to those that retention deletes later.
func (a *Audit) keepHead(rec Record) {
	a.kept = append(a.kept, kept{number: a.number, time: rec.Time, hash: a.head})
	for i := len(a.kept) - 1; !rec.ClockDoubted && i >= 0 && a.kept[i].ages.IsZero(); i-- {
		a.kept[i].ages = rec.Time
	}
}

// Add returns the record of a change. Repeated automatic changes of a subject are combined: the
// first few get their own records at once, and the others in the window share a record that Tick
// returns.
func (a *Audit) Add(rec Record, now time.Time) []policy.Entry {
	rec.Time = now.UTC()
	if rec.Who == machine {
		subject := rec.What + "\x00" + rec.Subject
		f := a.folds[subject]
		switch {
		case f != nil && f.alone == foldAfter:
			f.add(rec)
			return nil
		case f != nil:
			f.alone++
		case len(a.folds) < maxFolds:
			a.folds[subject] = &fold{until: now.Add(a.cfg.Fold), alone: 1}
		}
	}
	return append([]policy.Entry{a.append(rec, now)}, a.retain(now)...)
}

func (f *fold) add(rec Record) {
	if f.rec.Count == 0 {
		f.rec = rec
		f.rec.Since = cmp.Or(rec.Since, rec.Time)
	}
	f.rec.Count++
	f.rec.Time, f.rec.After, f.rec.Why = rec.Time, rec.After, rec.Why
}

// Tick returns the combined records that are due, and deletes the records that exceed the
// retention. Call it about once a second.
func (a *Audit) Tick(now time.Time) []policy.Entry {
	var due []*fold
	for subject, f := range a.folds {
		if now.Before(f.until) {
			continue
		}
		if f.rec.Count == 0 {
			delete(a.folds, subject)
			continue
		}
		due = append(due, f)
	}
	slices.SortFunc(due, func(x, y *fold) int {
		return strings.Compare(x.rec.What+"\x00"+x.rec.Subject, y.rec.What+"\x00"+y.rec.Subject)
	})
	var out []policy.Entry
	for _, f := range due {
		if f.rec.Count == 1 {
			f.rec.Count = 0
		}
		if f.rec.Count == 0 && f.rec.Since.Equal(f.rec.Time) {
			f.rec.Since = time.Time{}
		}
		out = append(out, a.append(f.rec, now))
		f.until, f.rec = now.Add(a.cfg.Fold), Record{}
	}
	return append(out, a.retain(now)...)
}

func (a *Audit) append(rec Record, now time.Time) policy.Entry {
	for _, text := range []*string{&rec.Who, &rec.What, &rec.Subject, &rec.Before, &rec.After, &rec.Why} {
		if len(*text) > maxText {
			*text = strings.ToValidUTF8((*text)[:maxText], "") + "…"
		}
	}
	rec.Prev, rec.ClockDoubted = a.head, !a.cfg.ClockTrusted(now)
	a.number++
	e := policy.Entry{
		Kind: policy.KindAudit, Key: a.cfg.Chain + "/" + strconv.FormatUint(a.number, 10),
		Stamp: a.cfg.Clock.Stamp(now), Author: machine, Value: encodeRecord(rec),
	}
	a.head = recordHash(e)
	a.keepHead(rec)
	return e
}

// retain deletes the oldest records. It deletes a tenth more than necessary, to write few
// summaries.
func (a *Audit) retain(now time.Time) []policy.Entry {
	n := 0
	if len(a.kept) > a.cfg.Records {
		n = len(a.kept) - a.cfg.Records*9/10
	}
	if a.old(0, now.Add(-a.cfg.Age/10)) && a.cfg.ClockTrusted(now) {
		for n < len(a.kept)-1 && a.old(n, now) {
			n++
		}
	}
	if n == 0 {
		return nil
	}
	first, last := a.kept[0], a.kept[n-1]
	cut := Cut{First: first.number, Through: last.number, Hash: last.hash, Records: a.cut.Records + n, From: a.cut.From, To: last.time}
	if cut.From.IsZero() {
		cut.From = first.time
	}
	a.cut = cut
	a.kept = slices.Clone(a.kept[n:])
	text := fmt.Sprintf("%s of %s to %s", words.Count(int(cut.Records), "record"), cut.From.Format(time.RFC3339), cut.To.Format(time.RFC3339))
	return []policy.Entry{a.append(Record{Time: now.UTC(), Who: machine, What: "audit retention", Subject: a.cfg.Chain, Before: text, Cut: &cut}, now)}
}

func (a *Audit) old(i int, now time.Time) bool {
	return i < len(a.kept)-1 && !a.kept[i].ages.IsZero() && now.Sub(a.kept[i].ages) > a.cfg.Age
}

// SetBack reports whether a record from a peer proves that this node's folder was restored from an
// older copy: the record belongs to this node's chain, but is newer than its head or differs from
// the stored record. The caller must then call Restart.
func (a *Audit) SetBack(e policy.Entry) bool {
	chain, number, ok := parseRecordKey(e.Key)
	if !ok || chain != a.cfg.Chain {
		return false
	}
	if number > a.number {
		return true
	}
	i, there := slices.BinarySearchFunc(a.kept, number, func(k kept, n uint64) int { return int(int64(k.number) - int64(n)) })
	return there && a.kept[i].hash != recordHash(e)
}

// Restart begins another chain. Its first record contains the name of the previous chain and the
// reason.
func (a *Audit) Restart(chain, why string, now time.Time) []policy.Entry {
	old := fmt.Sprintf("%s, %s", a.cfg.Chain, words.Count(int(a.number), "record"))
	a.cfg.Chain, a.number, a.head, a.kept, a.cut = chain, 0, "", nil, Cut{}
	return []policy.Entry{a.append(Record{Time: now.UTC(), Who: machine, What: "audit chain", Subject: chain, Before: old, After: chain, Why: why}, now)}
}

func encodeRecord(rec Record) []byte {
	data, err := json.Marshal(rec)
	if err != nil {
		panic("cluster: audit record: " + err.Error()) // its types always encode
	}
	return data
}

func decodeRecord(e policy.Entry) (rec Record, err error) {
	if err := e.Value.Decode(&rec); err != nil {
		return Record{}, fmt.Errorf("audit record %s: %w", e.Key, err)
	}
	return rec, nil
}

// IsRecordOf reports whether the field What of an audit record is in kinds. It is much faster than
// decoding the record.
func IsRecordOf(e policy.Entry, kinds ...string) bool {
	_, rest, _ := bytes.Cut(e.Value, []byte(`"what":"`)) // JSON escapes the quotes within texts
	kind, _, _ := bytes.Cut(rest, []byte(`"`))
	return slices.Contains(kinds, string(kind))
}

// recordHash returns the hash of a record's key and value, which the next record contains.
func recordHash(e policy.Entry) string {
	h := sha256.New()
	h.Write([]byte(e.Key))
	h.Write([]byte{0})
	h.Write(e.Value)
	return hex.EncodeToString(h.Sum(nil))
}

// parseRecordKey reads "NODE/CHAIN/NUMBER".
func parseRecordKey(key string) (chain string, number uint64, ok bool) {
	chain, digits, _ := strings.CutLast(key, "/")
	number, err := strconv.ParseUint(digits, 10, 64)
	canonical := err == nil && strconv.FormatUint(number, 10) == digits
	if !canonical || number == 0 || !strings.Contains(chain, "/") {
		return "", 0, false
	}
	return chain, number, true
}
