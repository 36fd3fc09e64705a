package backup

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication"
)

// vault is a node with the dataset stock in a directory. Its state n has n rows, or the number n in its file.
type vault struct {
	*node
	engine string   // "" for files
	source database // nil for files
	times  []time.Time
	bases  []time.Time // the ends of the base backups
	// since has for each object the number of states that were stored without it.
	since map[string]int
}

func vaultOfPostgreSQL(t *testing.T) (*server, database, string) {
	p := createPostgreSQL(t)
	p.sql("ALTER SYSTEM SET wal_keep_size = '1GB'")
	p.sql("SELECT pg_reload_conf()")
	return p.server, p, p.dsn()
}

func vaultOfMariaDB(t *testing.T) (*server, database, string) {
	m := createMariaDB(t)
	return m.server, m, m.dsn("pharos_backup:change-me")
}

// startVault waits for the first backup.
func startVault(t *testing.T, engine, dsn string, source database) *vault {
	v := &vault{node: nodeIn(t, testkit.ShortDir(t)), engine: engine, source: source, since: map[string]int{}}
	from, databases := "{node: a, path: files}", ""
	if engine != "" {
		from, databases = "{database: stock}", "databases: {stock: {engine: "+engine+", members: [{site: local, dsn_file: dsn, backup_dsn_file: dsn}]}}"
	}
	newKey(t, v.dir)
	testkit.WriteFiles(t, v.dir, map[string]string{"files/number": "0", "files/shared": "in all states", "vault/empty": "", "dsn": dsn, "pharos.yaml": `
node: {name: a, roles: [probe, replicate]}
encryption: {key_file: recovery.key}
stores: {vault: {dir: vault}}
datasets: {stock: {from: ` + from + `, to: vault, incremental: daily, retention: {last: 10, daily: 1}, max_change: 100%}}
` + databases})
	v.Start()
	v.await(func(s status) bool { return !s.CompleteTo.IsZero() })
	return v
}

// awaitStored waits until the store itself names all commits until now.
func (v *vault) awaitStored() {
	now := time.Now()
	testkit.Eventually(v.t, func() error {
		all, err := v.status("--config", "pharos.yaml")
		if s := all["stock"]; err == nil && v.source != nil && !s.CompleteTo.After(now) {
			err = fmt.Errorf("found %+v", s)
		}
		return err
	})
}

func (v *vault) backUp() {
	if out, err := v.Run("backup", "run", "stock"); err != nil {
		v.t.Fatal(out)
	}
}

// add makes the next state.
func (v *vault) add() {
	if v.source == nil {
		testkit.WriteFiles(v.t, v.dir, map[string]string{"files/number": strconv.Itoa(len(v.times) + 1)})
		v.backUp()
	} else {
		v.source.sql(insert)
	}
	at := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(at.Add(time.Second)))
	v.awaitStored()
	v.noteObjects()
	v.times = append(v.times, at)
}

// leaseOfStock has the state of the dataset, which no restore needs.
const leaseOfStock = ".pharos/lease/stock"

func (v *vault) noteObjects() {
	top := filepath.Join(v.dir, "vault")
	v.must(fs.WalkDir(os.DirFS(top), ".", func(key string, e fs.DirEntry, err error) error {
		ofDataset := strings.HasPrefix(key, "stock/") || key == leaseOfStock
		if _, known := v.since[key]; err == nil && ofDataset && !known && !e.IsDir() {
			v.since[key] = len(v.times)
		}
		return err
	}))
}

func (v *vault) must(err error) {
	v.t.Helper()
	if err != nil {
		v.t.Fatal(err)
	}
}

func (v *vault) shell(script string) {
	v.t.Helper()
	if out, err := exec.Command("sh", "-ec", "cd "+v.dir+"; "+script).CombinedOutput(); err != nil {
		v.t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// rowsAt restores a time, or the latest state if that is zero, and returns the number of its state.
func (v *vault) rowsAt(at time.Time) (rows string, err error) {
	v.t.Run("restore", func(t *testing.T) { // it removes the server
		args := []string{"restore", "stock", "--config", "pharos.yaml"}
		if !at.IsZero() {
			args = append(args, "--at", at.UTC().Format(time.DateTime))
		}
		var restored database
		to := filepath.Join(t.TempDir(), "files")
		switch v.engine {
		case "postgresql":
			p := newPostgreSQL(t)
			restored, args = p, append(args, "--to", p.dir+"/data")
		case "mariadb":
			m := newMariaDB(t)
			restored, args = m, append(args, "--dsn-file", dsnFile(t, m.dsn("root")))
		default:
			args = append(args, "--to", to)
		}
		if _, err = v.Run(args...); err != nil {
			return
		}
		if restored == nil {
			text, _ := os.ReadFile(filepath.Join(to, "number"))
			rows = string(text)
			return
		}
		restored.start()
		rows = restored.sql("SELECT count(*) FROM stock.t")
	})
	return rows, err
}

// names reports whether a verification has named the state with an index.
func (v *vault) names(d replication.Damage, state int) bool {
	at := v.times[state]
	intact := func(point time.Time) bool {
		return !slices.ContainsFunc(d.Points, func(p replication.DamagedPoint) bool { return p.Time.Equal(point) })
	}
	before := slices.DeleteFunc(slices.Clone(v.bases), at.Before)
	if v.source == nil {
		return !intact(before[0])
	}
	inGap := func(g replication.Gap) bool { return at.After(g.Time) && (g.Until.IsZero() || at.Before(g.Until)) }
	return slices.ContainsFunc(d.Gaps, inGap) || !slices.ContainsFunc(before, intact)
}

// judge changes a copy of the store, and compares the verification with real restores. Only the states from an index on
// may be lost.
func (v *vault) judge(change string, firstAffected int) {
	v.shell("rm -r vault data; cp -a saved/vault saved/data .; cd vault; " + change)
	v.Start()
	defer v.Stop(time.Minute)
	out, verified := v.Run("backup", "verify", "stock")
	var all []struct{ Damage replication.Damage }
	text, _ := v.Command("replication", "status", "-o", "json").Output()
	v.must(json.Unmarshal(text, &all))
	for state, at := range v.times {
		rows, err := v.rowsAt(at)
		switch named, exact := v.names(all[0].Damage, state), err == nil && rows == strconv.Itoa(state+1); {
		case named == exact:
			v.t.Errorf("%s: state %d of %s is named: %t, but its restore has %q (%v)\n%s", change, state+1, at.UTC(), named, rows, err, out)
		case named && (verified == nil || !strings.Contains(out, "  ! ")):
			v.t.Errorf("%s: state %d is lost, but verify has ended with %v\n%s", change, state+1, verified, out)
		case named && state < firstAffected:
			v.t.Errorf("%s: state %d is lost, although it does not need that object\n%s", change, state+1, out)
		}
	}
}

// TestEachObjectIsDamaged deletes, truncates and alters each object of a store in turn, and adds foreign ones.
func TestEachObjectIsDamaged(t *testing.T) {
	none := func(*testing.T) (*server, database, string) { return nil, nil, "" }
	for name, create := range map[string]func(*testing.T) (*server, database, string){"files": none, "postgresql": vaultOfPostgreSQL, "mariadb": vaultOfMariaDB} {
		t.Run(name, func(t *testing.T) {
			tier.Soak(t, 25*time.Minute)
			_, source, dsn := create(t)
			v := startVault(t, strings.TrimPrefix(name, "files"), dsn, source)
			v.add()
			v.add()
			if source != nil {
				v.backUp()
			}
			v.add()
			var listed replication.Restorable
			text, err := v.Command("backup", "list", "stock", "-o", "json").Output()
			v.must(errors.Join(err, json.Unmarshal(text, &listed)))
			for _, p := range listed.Points {
				v.bases = append(v.bases, p.Time)
			}
			v.Stop(time.Minute)
			v.noteObjects()
			v.shell("mkdir saved; cp -a vault data saved")
			v.judgeAll()
		})
	}
}

func (v *vault) judgeAll() {
	folders := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(v.since)) {
		info, err := os.Stat(filepath.Join(v.dir, "saved/vault", key))
		if err != nil {
			continue // it was only needed during a backup
		}
		first := v.since[key]
		if strings.Contains(key, "/log/") {
			first-- // only the next transaction shows that a state is complete
		}
		if key == leaseOfStock {
			first = len(v.times)
		}
		flip := fmt.Sprintf(`printf 'damage' | dd of=%s bs=1 seek=%d conv=notrunc status=none`, key, info.Size()/2)
		for _, change := range []string{"rm " + key, fmt.Sprintf("truncate -s %d %s", info.Size()/2, key), flip} {
			v.judge(change, first)
		}
		folders[filepath.Dir(key)] = key
	}
	for folder, key := range folders {
		v.judge(fmt.Sprintf("cp %s %[1]s.bak; cd %s; mkdir lost+found; echo text | tee README .notes.swp xn0 p0 lost+found/1", key, folder), len(v.times))
	}
}
