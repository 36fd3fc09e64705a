package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/integration/shop/judge"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
)

// restorable is the output of 'pharos backup list'.
type restorable struct {
	Points []backup.Point
	Ranges []replication.Range
}

// points gives the database host of a site the configuration and the keys, and lists the backups of a
// dataset there.
func (d *deployment) points(s *site, dataset string) (list restorable, err error) {
	if out, err := exec.Command("cp", "-R", s.edge.Path("/etc/pharos"), s.database.Path("/etc/")).CombinedOutput(); err != nil {
		return list, fmt.Errorf("copy the configuration: %w: %s", err, out)
	}
	out, err := run(s.database, "pharos backup list "+dataset+" -o json --config /etc/pharos/pharos.yaml")
	if err == nil {
		err = json.Unmarshal([]byte(out), &list)
	}
	return list, err
}

// restoreBackups restores the database to the last time that Pharos lists, and the last recovery point
// of the uploads, on the database host of a site.
func (w *witness) restoreBackups(s *site) {
	rows, files := judge.Restore{Dataset: "shopdb"}, judge.Restore{Dataset: "uploads-backup", Site: w.sites[0].name}
	list, err := w.points(s, rows.Dataset)
	if n := len(list.Ranges); n > 0 {
		last := list.Ranges[n-1]
		at := last.To.Truncate(time.Second) // as it is printed
		if at.Before(last.From) {
			at = last.To
		}
		err = w.restoreRows(s, &rows, at, "")
	} else if err == nil {
		err = errors.New("no time can be restored")
	}
	w.addRestore(rows, err)
	w.addRestore(files, w.restoreFiles(s, &files))
}

func (w *witness) addRestore(restore judge.Restore, err error) {
	if err != nil {
		restore.Error = err.Error()
	}
	w.with(func(r *judge.Record) { r.Restores = append(r.Restores, restore) })
}

// restoreRows restores the database to a time and reads its orders. It runs a script before it removes
// the restored server.
func (d *deployment) restoreRows(s *site, r *judge.Restore, at time.Time, script string) error {
	r.Period = judge.Period{From: at, To: at}
	if d.engine.name == mariadb.name { // its log has whole seconds
		r.Period = judge.Period{From: at.Add(-time.Second), To: at.Add(time.Second)}
	}
	defer func() {
		_, _ = run(s.database, "("+d.engine.stopRestored+") || true; rm -rf /var/lib/restored")
	}()
	restore := "cd /srv; export TMPDIR=/dev/shm; AT=" + at.UTC().Format(time.RFC3339Nano) + "\n"
	if d.engine.prepare != "" {
		restore += codeBlock(d.document("docs/recovery.md"), d.engine.prepare)
	}
	if _, err := run(s.database, restore+d.engine.restore); err != nil {
		return err
	}
	out, err := run(s.database, d.engine.restoredRows+` "`+d.app.orders+`"`+"\n{ true\n"+script+"\n} >&2")
	for _, word := range strings.Fields(out) {
		id, invalid := strconv.Atoi(word)
		r.Orders, err = append(r.Orders, id), errors.Join(err, invalid)
	}
	return err
}

// restoreFiles restores the last recovery point of the uploads, and reads its orders.
func (d *deployment) restoreFiles(s *site, r *judge.Restore) error {
	const to = "/srv/restored"
	list, err := d.points(s, r.Dataset)
	if err != nil || len(list.Points) == 0 {
		return errors.Join(errors.New("there is no recovery point"), err)
	}
	r.Period = judge.Period{From: list.Points[0].Time, To: list.Points[0].End}
	_, err = run(s.database, fmt.Sprintf("rm -rf %[1]s; pharos restore %s --at %s --to %[1]s --config /etc/pharos/pharos.yaml",
		to, r.Dataset, r.From.UTC().Format(time.RFC3339Nano)))
	if err == nil {
		r.Orders, err = d.app.readFiles(s.database.Path(to))
	}
	return err
}

// loseBackups deletes the backups at a site. Each dataset must raise its alarm, whose advice must start the backups again.
func (n *night) loseBackups(s *site) error {
	if _, err := run(s.edge, "rm -rf /srv/s3/vault/shopdb /srv/s3/vault/uploads-backup"); err != nil {
		return err
	}
	accept := regexp.MustCompile(`'(pharos .* --accept)'`)
	advice := map[string]string{} // by cause
	err := testkit.Poll{For: 2 * time.Minute, Every: time.Second}.Until(func() error {
		for _, v := range n.lastViews() {
			for _, p := range v.Summary.Problems {
				if m := accept.FindStringSubmatch(p.Advice); m != nil && p.Code == policy.AlarmPointsLost {
					advice[p.Cause] = m[1]
				}
			}
		}
		if len(advice) < 2 {
			return fmt.Errorf("found the advice %v, expected that for both backups", advice)
		}
		return nil
	})
	for _, command := range advice {
		err = errors.Join(err, n.runCommand([]string{n.sites[0].name, command}))
	}
	return err
}

// dropTable drops the table of orders on the primary at a site.
func (w *witness) dropTable(s *site) error {
	m := judge.Mistake{RestoredTo: time.Now()}
	if w.engine.name == mariadb.name {
		m.RestoredTo = m.RestoredTo.Add(-time.Second)
	}
	_, err := run(s.database, w.engine.drop)
	m.From = time.Now()
	m.To = m.From.Add(time.Hour) // until restoreTable
	w.with(func(r *judge.Record) { r.Mistakes = append(r.Mistakes, m) })
	return err
}

// restoreTable restores the database to the time before dropTable, beside the primary at a site. It
// copies the table back with the command of docs/recovery.md.
func (w *witness) restoreTable(s *site) error {
	var m *judge.Mistake
	w.with(func(r *judge.Record) {
		if len(r.Mistakes) > 0 {
			m = &r.Mistakes[len(r.Mistakes)-1]
		}
	})
	if m == nil {
		return errors.New("no table was dropped")
	}
	at := m.RestoredTo
	if w.engine.name == mariadb.name {
		at = at.Add(time.Second)
	}
	command := strings.NewReplacer("sales.invoices", "orders", "invoices", "orders").Replace(codeBlock(w.document("docs/recovery.md"), w.engine.copyTable))
	restore := judge.Restore{Dataset: "shopdb"}
	_, err := w.points(s, restore.Dataset)
	if err == nil {
		err = w.restoreRows(s, &restore, at, command)
	}
	w.addRestore(restore, err)
	w.with(func(*judge.Record) { m.To = time.Now() })
	return testkit.Poll{Every: time.Second}.Until(func() error { // the next restore must have the table
		list, err := w.points(s, restore.Dataset)
		if n := len(list.Ranges); err == nil && (n == 0 || list.Ranges[n-1].To.Sub(m.To) < 2*time.Second) {
			return fmt.Errorf("found the restorable times %v, expected one after %s", list.Ranges, m.To)
		}
		return err
	})
}
