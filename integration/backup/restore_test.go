package backup

import (
	"errors"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	db "github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const insert = "INSERT INTO stock.t (v) VALUES (1)"

// check restores a database to a time and compares the number of rows.
func (b *archiver) check(server database, point backup.Point, at time.Time, want string) {
	b.t.Helper()
	restored := server.restored(b, point, at)
	if got := restored.sql("SELECT count(*) FROM stock.t"); got != want {
		b.t.Errorf("restored %s rows to %v, want %s", got, at, want)
	}
	restored.sql(insert)
	restored.kill()
}

// engines create a server with an empty table.
var engines = map[string]func(*testing.T) database{
	"postgresql": func(t *testing.T) database { return createPostgreSQL(t) },
	"mariadb":    func(t *testing.T) database { return createMariaDB(t) },
}

// TestPointInTime kills a server at random moments while rows are inserted. The store has all but the last ones, and the
// database can be restored to any time.
func TestPointInTime(t *testing.T) {
	tier.Soak(t, 3*time.Minute, tier.AlsoSystem, tier.AlsoBench)
	t.Parallel()
	kills, restores := tier.Size(2, 5, 20), tier.Size(2, 5, 20)
	for name, create := range engines {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := create(t)
			b := newBackup(t)
			b.stream(s, true)
			point := b.base()
			begin := s.moment()
			rows := newLoad(t, s, 100)
			defer s.background()()
			worst := time.Duration(0)
			for range kills {
				time.Sleep(time.Second + rand.N(2*time.Second))
				ends := b.ends.Load()
				s.kill()
				killed, complete := time.Now(), b.complete.Load().Time
				testkit.Eventually(t, func() error { // as if the server were lost
					if b.ends.Load() == ends {
						return errors.New("the end of the server was not noticed")
					}
					return nil
				})
				restored := s.restored(b, point, time.Time{})
				if first := rows.lost(restored); !first.IsZero() {
					t.Logf("lost the rows of the last %v, RPO %v", killed.Sub(first), killed.Sub(complete))
					worst = max(worst, killed.Sub(first))
					if first.Before(complete) {
						t.Errorf("rows since %v are lost, although the log was complete to %v", first, complete)
					}
				}
				restored.kill()
				s.start()
				s.rotate()
			}
			t.Logf("%d servers were lost, with rows of at most %v", kills, worst)
			if worst > 2*time.Second && tier.Measuring() { // on a busy machine it takes longer
				t.Errorf("lost the rows of %v, want at most 2 s", worst)
			}
			rows.stop()
			end := s.moment()
			b.wait()
			for range restores {
				at := begin.Add(rand.N(end.Sub(begin)))
				if m, is := s.(*mariadb); is {
					at = m.betweenRows(rows, at)
				}
				b.check(s, point, at, s.until(at))
			}
			b.check(s, point, s.moment(), s.sql("SELECT count(*) FROM stock.t"))
			if err := b.log.Trim(t.Context(), dblog.Needed{From: point.Position}); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestMariaDBFailover moves a database to another server and back. The other one began its log earlier.
func TestMariaDBFailover(t *testing.T) {
	tier.System(t)
	t.Parallel()
	other := createMariaDB(t)
	other.moment()
	m := createMariaDB(t)
	b := newBackup(t)
	points := []backup.Point{}
	for i, s := range []*mariadb{m, other, m} {
		b.stream(s, true)
		points = append(points, b.base())
		s.sql("DELETE FROM stock.t; INSERT INTO stock.t (v) SELECT 1 FROM stock.seq_1_to_" + strconv.Itoa(i+1))
		b.wait()
		b.stop()
		s.moment()
	}
	if err := b.log.Trim(t.Context(), dblog.Needed{From: points[1].Position}); err != nil {
		t.Fatal(err)
	}
	b.check(other, points[1], time.Time{}, "2")
	b.check(m, points[2], time.Time{}, "3")
}

// TestPostgreSQLFailover promotes a replica, and later replaces the database by a restored one. The log continues without
// a gap, so one base backup is enough for all times.
func TestPostgreSQLFailover(t *testing.T) {
	tier.System(t)
	t.Parallel()
	for _, planned := range []bool{true, false} {
		t.Run(map[bool]string{true: "planned", false: "crash"}[planned], func(t *testing.T) {
			t.Parallel()
			primary := createPostgreSQL(t)
			replica := primary.replica()
			b := newBackup(t)
			b.stream(primary, true)
			point := b.base()
			rows := func(s database, n int) time.Time {
				s.sql("INSERT INTO stock.t (v) SELECT 1 FROM generate_series(1, " + strconv.Itoa(n) + ")")
				return s.moment()
			}
			before := rows(primary, 10)
			if !planned {
				b.stop() // the new primary must have the end of the former timeline
			}
			rows(primary, 20)
			testkit.Eventually(t, func() error {
				if n := replica.sql("SELECT count(*) FROM stock.t"); n != "30" {
					return errors.New("the replica has " + n + " rows")
				}
				return nil
			})
			if planned {
				primary.run(postgresBin(t)+"pg_ctl", "-D", "data", "-m", "fast", "stop")
			} else {
				primary.kill()
			}
			replica.sql("SELECT pg_promote()")
			b.stream(replica, false)
			promoted := replica.moment()
			after := rows(replica, 100)
			rows(replica, 200)
			b.wait()
			if planned {
				b.check(replica, point, promoted, "30") // only the next timeline shows that the log is complete
			} else {
				b.check(replica, point, before, "10")
			}
			b.check(replica, point, after, "130")
			b.check(replica, point, time.Time{}, "330")

			restored := replica.restored(b, point, before)
			b.stream(restored, false)
			restored.(postgresql).replica().kill()
			last := rows(restored, 1000)
			b.wait()
			checkSlots(t, replica, restored.(postgresql))
			b.check(restored, point, after, "130")
			b.check(restored, point, last, "1010")
			b.check(restored, b.base(), time.Time{}, "1010")
		})
	}
}

// checkSlots expects that the slot of a former primary stays while it is not known which server is the primary. It must be
// dropped after the fence.
func checkSlots(t *testing.T, former, primary postgresql) {
	t.Helper()
	files := []db.Login{{File: dsnFile(t, former.dsn())}, {File: dsnFile(t, primary.dsn())}, {File: dsnFile(t, primary.dsn())}}
	var slot *dblog.Slot
	check := func(want string) (err error) {
		t.Helper()
		slot, err = primary.source(dblog.Options{}).LimitLog(t.Context(), files, dblog.Slot{})
		const count = "SELECT count(*) FROM pg_replication_slots"
		if got := former.sql(count) + " and " + primary.sql(count); got != want {
			t.Errorf("found %s replication slots, want %s", got, want)
		}
		return err
	}
	former.sql("CREATE DATABASE application") // a fence closes all databases but postgres
	if err := check("1 and 1"); !errors.As(err, new(*db.AmbiguousError)) {
		t.Errorf("found %v, want that the primary is ambiguous", err)
	}
	if slot.Retained < 1<<20 { // the log of the new database
		t.Errorf("found %d retained bytes, want the megabytes of the former primary", slot.Retained)
	}
	former.sql("ALTER DATABASE application ALLOW_CONNECTIONS false")
	if err := check("0 and 1"); err != nil {
		t.Error(err)
	}

	// Missing credentials are no error, and hide no error of another member.
	files[0].File += ".missing"
	if err := check("0 and 1"); err != nil {
		t.Errorf("without the credentials of a member: %v", err)
	}
	files[2].File = dsnFile(t, "postgres://nobody@127.0.0.1:1/postgres")
	if err := check("0 and 1"); err == nil {
		t.Error("missing credentials hide that another member is unreachable")
	}
}
