package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/scloudstack/pharos/integration/testkit"
)

// walRate is in bytes per second.
const walRate = 50_000_000

// benchWAL writes WAL at a steady rate to a store at the end of a long line, and restores it with Pharos and pgBackRest.
func benchWAL(ctx context.Context, o options) {
	check(os.Setenv("PHAROS", o.pharos))
	inSession(func(s *session) {
		line, own := &folderLab{session: s, ctx: ctx, dir: testkit.ShortDir(s)}, s.Host
		line.connect()
		s.Host = line.near
		s.Cleanup(func() { s.Host = own })
		d := &lostDatabase{session: s, ctx: ctx, dir: testkit.ShortDir(s), vault: line.far, vaultAddress: farAddress}
		d.create(1<<20, func() {
			d.script("touch paused") // pgBackRest takes its turn afterwards
			d.measureRPO(o.size)
			began := time.Now()
			d.rows = d.script(`rm paused; pgbackrest check --archive-timeout=3600; sql shop -c "SELECT count(*) FROM orders"`)
			fmt.Printf("pgbackrest has archived it in %.0f s\n", time.Since(began).Seconds())
		})
		peer, pharos := d.untilWrite(d.restoreWithBackrest), d.untilWrite(func() { d.failOver() })
		fmt.Printf("to the first write: pharos %.1f s, pgbackrest %.1f s: %.2f of the time (goal: at most 1)\n",
			pharos.Seconds(), peer.Seconds(), pharos.Seconds()/peer.Seconds())
	})
}

// measureRPO prints the age of the last stored commit while so many bytes of WAL are written.
func (d *lostDatabase) measureRPO(size int64) {
	began, written := time.Now(), make(chan error, 1)
	go func() { written <- d.writeWAL(size) }()
	var ages []float64
	for {
		select {
		case err := <-written:
			check(err)
			fmt.Printf("%d MB of WAL at %.1f MB/s over %v: RPO %.1f s, at most %.1f s (goal: under 5 s)\n",
				size/1e6, float64(size)/1e6/time.Since(began).Seconds(), folderRoundTrip, median(ages), slices.Max(ages))
			return
		case <-time.After(700 * time.Millisecond): // no multiple of the interval of the pieces
			ages = append(ages, time.Since(must(completeTo(d.city))).Seconds())
		}
	}
}

// writeWAL commits rows, each with a message of 1 MB that compresses to half. Real rows would need more than two processors.
func (d *lostDatabase) writeWAL(size int64) error {
	const message, different = 1_000_000, 32 // more than a piece of the log has
	random := make([]byte, different*message/2)
	_, _ = rand.Read(random)
	text := hex.AppendEncode(nil, random)
	cfg := must(pgconn.ParseConfig("host=127.0.0.1 user=shop dbname=shop sslmode=disable"))
	cfg.DialFunc = d.Dial
	conn, err := pgconn.ConnectConfig(d.ctx, cfg)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(d.ctx) }()
	const statement = "INSERT INTO orders (note) SELECT pg_logical_emit_message(true, '', $1::bytea)::text"
	for n, began := int64(0), time.Now(); n < size/message && err == nil; n++ {
		time.Sleep(time.Until(began.Add(time.Duration(n) * time.Second * message / walRate)))
		_, err = conn.ExecParams(d.ctx, statement, [][]byte{text[n%different*message:][:message]}, nil, []int16{1}, nil).Close()
	}
	return err
}
