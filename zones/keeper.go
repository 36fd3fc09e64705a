package zones

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Source is the origin of the served version of a zone.
type Source uint8

const (
	None     Source = iota // no version: the zone answers SERVFAIL
	File                   // the zone's file
	Running                // the previous version: the file was rejected
	LastGood               // the last good copy on disk: the file was rejected
)

// String returns "none", "file", "running" or "last-good".
func (s Source) String() string {
	return [...]string{"none", "file", "running", "last-good"}[s]
}

// MarshalText implements encoding.TextMarshaler.
func (s Source) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// Loaded is the result of loading a configured zone.
type Loaded struct {
	Spec     Spec
	Zone     *Zone // nil: SERVFAIL. The same pointer as before if nothing changed
	Source   Source
	Err      error           // reason why the file is not served: Problems, or an error that names the way to accept it
	Warnings policy.Problems // about the file, and about copies that can't be read

	reading    *reading   // files that Zone was read from; nil for a copy
	refuses    [][32]byte // digests of the versions that were rolled back
	rolledBack            // zero unless Zone comes from a rollback
}

// Reasons why a valid file is rejected. Load and Rollback wrap them. Accepting the zone explicitly
// overrides each of them.
var (
	ErrCutOff     = errors.New("the file seems to be cut off: its last line has no newline, and it has fewer records than before")
	ErrShrunk     = errors.New("the zone lost more than 20 % of its records")
	ErrSerialBack = errors.New("the serial went back")
	ErrRolledBack = errors.New("the file has the version that was rolled back")
)

// Keeper decides whether the file of a configured zone may replace the served version, and keeps
// the last good versions on disk. Load, LoadOne and Rollback decide without changing anything.
// Take records the served zones, and Save writes them. Its methods are safe for concurrent use.
type Keeper struct {
	// Yield is called after each 200 µs of loading or signing. It is Pause, unless the caller replaces it
	// before any concurrent use.
	Yield func()

	store store
	now   func() time.Time

	mu     sync.Mutex
	served map[string]Loaded // copy on write; only entries with a zone, by name; nil before the first Take
	unkept map[string]error  // copy on write; errors of the last Save, by name

	saving      sync.Mutex
	saved       map[string]*Zone  // newest known version on disk, by name; guarded by saving
	savedChains map[string]*chain // by the path of their file; guarded by saving
}

// reading identifies the files that a zone was read from, so that unchanged files are not parsed
// again.
type reading struct {
	inputs    inputs
	signed    bool  // as in Options
	algorithm uint8 // as in Options
	warnings  policy.Problems
}

// OpenKeeper returns a keeper with its versions under dir. If that folder can't be created or
// written, Unkept returns an error for each zone, but the zones can be served.
func OpenKeeper(dir string) (*Keeper, error) {
	if dir == "" {
		return nil, errors.New("open zone keeper: no folder given")
	}
	return &Keeper{Yield: Pause, store: store{dir: dir}, now: time.Now}, nil
}

// Load reads the files of all configured zones and selects the version to serve for each. Names in
// accept are accepted despite ErrCutOff, ErrShrunk, ErrSerialBack and ErrRolledBack. Before the first
// Take it runs at full speed, because no query is answered yet; later it calls Yield.
//
// During a reload the old and the new zones are in memory. Besides them, Load needs up to about
// twice the size of the largest zone, because it loads the zones sequentially.
func (k *Keeper) Load(specs []Spec, accept map[string]bool) []Loaded {
	served := k.current()
	var opt Options
	if served != nil {
		opt.Yield = k.Yield
	}
	found, _ := k.store.list() // versions that can't be listed are not compared; Save reports the error
	results := make([]Loaded, len(specs))
	for i, spec := range specs {
		results[i] = k.load(spec, served[spec.Name], found[fileName(spec.Name)], accept[spec.Name], opt)
	}
	return results
}

// LoadOne reads the file of one zone again, as Load does.
func (k *Keeper) LoadOne(spec Spec, accept bool) Loaded {
	found, _ := k.store.list()
	return k.load(spec, k.current()[spec.Name], found[fileName(spec.Name)], accept, Options{Yield: k.Yield})
}

// current returns the served zones by name.
func (k *Keeper) current() map[string]Loaded {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.served
}

// Take sets the served zones. New files are compared with them, and they stay in use if a file is
// rejected.
func (k *Keeper) Take(all []Loaded) {
	served := make(map[string]Loaded, len(all))
	for _, l := range all {
		if l.Zone != nil {
			served[l.Spec.Name] = l
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.served = served
}

// Save writes a version of each served zone whose newest version differs. When ctx ends it skips
// the rest. Unkept returns the errors, and the next Save tries again.
func (k *Keeper) Save(ctx context.Context) {
	k.saving.Lock()
	defer k.saving.Unlock()
	served := k.current()
	found, listErr := k.store.list()
	saved := make(map[string]*Zone, len(served))
	var save []*pendingVersion
	for name, l := range served {
		kept := found[fileName(name)]
		switch {
		case l.Source == LastGood && l.refuses == nil: // it was loaded from a saved version
		case len(kept) > 0 && (k.saved[name] == l.Zone || kept[0].holds(&l)):
			saved[name] = l.Zone
		default:
			h := header{Taken: k.now(), File: l.Spec.File, Refuses: l.refuses, rolledBack: l.rolledBack}
			if h.copyOf == 0 {
				h.before = newest(kept)
			}
			save = append(save, &pendingVersion{zone: l.Zone, kept: kept, header: h})
		}
	}
	k.store.save(ctx, save, listErr)
	unkept := map[string]error{}
	for _, s := range save {
		if s.err != nil {
			unkept[s.zone.name] = s.err
		} else {
			saved[s.zone.name] = s.zone
		}
	}
	k.saved = saved
	k.mu.Lock()
	defer k.mu.Unlock()
	k.unkept = unkept
}

// Unkept returns the errors of the last Save, by zone name. The caller must not modify the map.
func (k *Keeper) Unkept() map[string]error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.unkept
}

// Judge returns the reason why Load would reject the zone unless it is accepted explicitly, or
// nil.
func (k *Keeper) Judge(z *Zone) error {
	found, _ := k.store.list() // versions that can't be listed are not compared
	return checkReplacement(z, previousVersion(k.current()[z.name], found[fileName(z.name)]), false)
}

// readAgain reads the zone's files. If they are unchanged, it returns the served zone instead.
func readAgain(spec Spec, served *Loaded, opt Options) (*Zone, *reading, error) {
	if r := served.reading; r != nil && r.signed == opt.Signed && r.algorithm == opt.Algorithm && r.inputs.unchanged(spec.File, opt) {
		return served.Zone, served.reading, nil
	}
	now := &reading{inputs: inputs{file: spec.File}, signed: opt.Signed, algorithm: opt.Algorithm}
	z, warnings, err := parseFile(spec.Name, spec.File, &now.inputs, opt)
	now.warnings = slices.Clip(warnings)
	return z, now, err
}

// load selects the version of a zone to serve.
func (k *Keeper) load(spec Spec, served Loaded, kept []Version, accept bool, opt Options) Loaded {
	l := Loaded{Spec: spec}
	l.Err = spec.KeyErr
	if l.Err != nil {
		return l // resolvers try another node after SERVFAIL, but may cache an unsigned answer as bogus
	}
	opt = spec.Options(opt.Yield)
	z, now, err := readAgain(spec, &served, opt)
	l.Warnings = now.warnings
	before := previousVersion(served, kept)
	if err == nil {
		err = checkReplacement(z, before, accept)
	}
	if err != nil {
		l.Err = err
		k.fallBack(&l, &served, kept, opt)
		return l
	}
	l.Source, l.Zone, l.reading = File, z, now
	if served.Zone != nil && served.Zone.digest == z.digest {
		l.Zone, l.refuses, l.rolledBack = served.Zone, served.refuses, served.rolledBack // the same content: nothing has to be compiled again
	}
	if before.known && before.digest != z.digest && before.serial == z.serial {
		l.Warnings = append(l.Warnings, policy.Problem{
			File: spec.File,
			Text: fmt.Sprintf("the zone changed, but its serial is still %d", z.serial),
		})
	}
	return l
}

// previous is the version that a new file is compared with.
type previous struct {
	known   bool
	serial  uint32
	records int
	digest  [32]byte
	refused [][32]byte // digests of the versions that were rolled back
}

// previousVersion returns the served version, or the last version that was served before the start.
func previousVersion(served Loaded, kept []Version) previous {
	var p previous
	if len(kept) > 0 {
		v := kept[0].head()
		p = previous{known: true, serial: v.Serial, records: v.Records, digest: v.Digest, refused: v.refuses}
	}
	if z := served.Zone; z != nil {
		p.known, p.serial, p.records, p.digest = true, z.serial, z.records, z.digest
		if served.refuses != nil { // its version may not be written yet
			p.refused = served.refuses
		}
	}
	return p
}

// checkReplacement returns an error if a valid file must not replace the previous version.
func checkReplacement(z *Zone, before previous, accept bool) error {
	const how = "; `pharos zone reload --accept %s` takes it"
	switch {
	case accept || !before.known || z.digest == before.digest:
		return nil
	case slices.Contains(before.refused, z.digest):
		return fmt.Errorf("%w (serial %d): change it"+how, ErrRolledBack, z.serial, z.name)
	case serialBack(before.serial, z.serial):
		return fmt.Errorf("%w from %d to %d"+how, ErrSerialBack, before.serial, z.serial, z.name)
	case z.cut && z.records < before.records:
		return fmt.Errorf("%w (%d of %d): load it again once it is complete"+how, ErrCutOff, z.records, before.records, z.name)
	case z.records*5 < before.records*4:
		return fmt.Errorf("%w: %d are left of %d"+how, ErrShrunk, z.records, before.records, z.name)
	}
	return nil
}

// serialBack reports whether new is before old, or their order is undefined.
func serialBack(old, new uint32) bool { return old != new && !HigherSerial(new, old) }

// fallBack selects the version to serve instead of a rejected file.
func (k *Keeper) fallBack(l, served *Loaded, kept []Version, opt Options) {
	if served.Zone != nil {
		l.Zone, l.Source, l.reading = served.Zone, Running, served.reading
		l.refuses, l.rolledBack = served.refuses, served.rolledBack
		return
	}
	for i := range kept {
		z, err := k.store.open(l.Spec.Name, &kept[i], opt)
		if err != nil {
			l.Warnings = append(l.Warnings, policy.Problem{Text: err.Error()})
			continue
		}
		l.Zone, l.Source = z, LastGood
		return
	}
}

// LastGood returns the newest saved version that can be read, to be served at a start instead of the
// file in l, which is rejected because of err. Its zone is nil if there is none.
func (k *Keeper) LastGood(l Loaded, err error) Loaded {
	found, _ := k.store.list() // as in Load
	last := Loaded{Spec: l.Spec, Err: err, Warnings: l.Warnings}
	k.fallBack(&last, &Loaded{}, found[fileName(l.Spec.Name)], l.Spec.Options(nil))
	return last
}

// Kept lists the saved versions of all zones once, as there may be thousands. The returned function
// gives the versions of a zone, newest first. It does not wait for a load: a version is complete or
// missing.
func (k *Keeper) Kept() func(name string) []Version {
	found, _ := k.store.list()
	return func(name string) []Version {
		var kept []Version
		for _, v := range found[fileName(name)] {
			if v.head().damaged {
				if _, err := os.Stat(v.path); errors.Is(err, fs.ErrNotExist) {
					continue // a load has removed it meanwhile
				}
			}
			kept = append(kept, v)
		}
		return kept
	}
}

// Rollback returns the saved version that was served before the current version; each further
// rollback goes back further. Once it is served and saved, its copy is the newest version and
// replaces the copy of an earlier rollback. The file is not loaded again until it changes or is
// accepted.
func (k *Keeper) Rollback(name string) (Loaded, error) {
	found, err := k.store.list()
	if err != nil {
		return Loaded{}, err
	}
	kept := found[fileName(name)]
	served := k.current()[name]
	left := previousVersion(served, kept)
	if !left.known {
		return Loaded{}, fmt.Errorf("no version of the zone %s is kept", name)
	}
	var errs []error
	limit := served.before
	if served.copyOf == 0 {
		limit = servedBefore(kept, left.digest)
	}
	for i := range kept {
		v := &kept[i]
		if v.Number > limit || v.head().copyOf != 0 || v.Digest == left.digest {
			continue
		}
		limit = v.before
		z, err := k.store.open(name, v, served.Spec.Options(k.Yield))
		if err != nil {
			errs = append(errs, err)
			continue
		}
		return Loaded{
			Spec: Spec{Name: name, File: v.File}, Zone: z, Source: LastGood,
			Err:     fmt.Errorf("%w (serial %d)", ErrRolledBack, left.serial),
			refuses: append(slices.Clone(left.refused), left.digest),
			copyOf:  v.Number, before: v.before,
		}, nil
	}
	return Loaded{}, errors.Join(append(errs, fmt.Errorf("no earlier version of the zone %s is kept", name))...)
}

// servedBefore returns the highest number of a version that was served before a digest.
func servedBefore(kept []Version, digest [32]byte) uint64 {
	for i := range kept {
		if kept[i].head().Digest == digest {
			return kept[i].before
		}
	}
	return newest(kept) // no saved version has the digest
}

// newest returns the number of the newest version or, after a rollback, of its original.
func newest(kept []Version) uint64 {
	if len(kept) == 0 {
		return 0
	}
	if v := kept[0].head(); v.copyOf != 0 {
		return v.copyOf
	}
	return kept[0].Number
}
