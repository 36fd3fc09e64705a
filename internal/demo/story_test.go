package demo

import (
	"context"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"
)

// TestStory wants losses to be told as they are.
func TestStory(t *testing.T) {
	a, b := receipt{"city-a", "city-a"}, receipt{"city-b", "city-b"}
	var record []order
	for i, r := range []receipt{{}, a, a, a, {}, {}, b} { // the first order met a demo that was starting
		at := time.Unix(int64(100+i), 0)
		record = append(record, order{receipt: r, id: at.UnixMicro(), photo: true, ended: at.Add(time.Second / 2)})
	}
	dir := t.TempDir()
	store := func(site string, o order, text string) {
		if err := os.MkdirAll(uploadsDir(dir, site), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(uploadsDir(dir, site), photoName(o.id)), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	store("city-b", record[1], photoOf(record[1].id))
	store("city-b", record[2], "damaged")
	store("city-a", record[3], photoOf(record[3].id))
	store("city-b", record[6], photoOf(record[6].id))

	s := stock{receipt: b, orders: 1204, rows: 1203}
	s.countPhotos(dir, record)
	since := lastOutage(record)
	const want = `The customer's orders failed for 2.5s, and succeed again.
  shop     city-a → city-b
  shopdb   city-a → city-b, which has the rows of 1,203 of 1,204 confirmed orders
  uploads  city-a → city-b, which has 2 of 4 photos
1 of 1,204 orders lost. 1 photo is only at city-a.
`
	if got := outage(record, since) + s.describe(lastReceipt(record, since)); got != want {
		t.Errorf("found\n%s", got)
	}
	if got := outage(record[:4], time.Time{}); got != "No order of the customer failed.\n" {
		t.Errorf("found %s", got)
	}
}

// TestWire cuts one link: its connection stalls, and continues after the repair.
func TestWire(t *testing.T) {
	echo, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = echo.Close() }()
	go func() {
		for c, err := echo.Accept(); err == nil; c, err = echo.Accept() {
			go func() { _, _ = io.Copy(c, c); _ = c.Close() }()
		}
	}()
	var cut atomic.Bool
	w := wire{site: "city-a", isCut: func(from, _ string) bool { return from == "city-b" && cut.Load() }}
	to := netip.MustParseAddrPort(echo.Addr().String())
	front := netip.AddrPortFrom(netip.MustParseAddr("127.0.9.20"), to.Port())
	if err := w.open(front, to); err != nil {
		t.Fatal(err)
	}
	defer w.close()
	echoes := func(c net.Conn, send string, length int, within time.Duration) bool {
		_ = c.SetDeadline(time.Now().Add(within))
		_, _ = io.WriteString(c, send)
		_, err := io.ReadFull(c, make([]byte, length))
		return err == nil
	}
	from := map[string]net.Conn{}
	for _, site := range []string{"city-b", "remote"} {
		c, err := net.Dial("tcp", front.String())
		if err != nil || !echoes(c, siteOption(site), len(siteOption(site)), time.Minute) {
			t.Fatalf("%s: no echo: %v", site, err)
		}
		defer func() { _ = c.Close() }()
		from[site] = c
	}
	cut.Store(true)
	if echoes(from["city-b"], "x", 1, 3*pollEvery) || !echoes(from["remote"], "x", 1, time.Minute) {
		t.Error("the cut does not affect exactly city-b")
	}
	cut.Store(false)
	if !echoes(from["city-b"], "", 1, time.Minute) {
		t.Error("the byte was lost")
	}
}

func TestUnusableInstallations(t *testing.T) {
	for version, usable := range map[string]bool{"14.9": false, "15.18 (Debian)": true, "18beta1": true} {
		in := installation{bin: t.TempDir()}
		for _, name := range []string{"postgres", "initdb", "pg_basebackup", "pg_rewind", "pg_waldump", "psql"} {
			if in.usable(context.Background()) {
				t.Errorf("usable without %s", name)
			}
			if err := os.WriteFile(filepath.Join(in.bin, name), []byte("#!/bin/sh\necho 'postgres (PostgreSQL) "+version+"'\n"), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		if in.usable(context.Background()) != usable {
			t.Errorf("%s: expected usable = %v", version, usable)
		}
	}
}
