// Command app is the shop of the example. An order writes a row to the database, and a file to the
// store of the shop's own site.
//
//	POST /orders/ID   answers 200 with the sites of the file and of the row, after both are stored
//	GET /healthz      answers 200 while the store accepts files
//
// Its settings are environment variables: SITE, ENGINE (postgresql or mariadb), DATABASE_NAME (in
// DNS, of the primary), DATABASES (SITE=ADDRESS of each server that it may write to),
// DATABASE_PASSWORD, and the credentials of the store, ROOT_ACCESS_KEY and ROOT_SECRET_KEY.
// With STORE_DIR, the store is that directory instead of an S3 server. LISTEN replaces 127.0.0.1:8080.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// timeout limits an order, and a write to the store for the health check.
const timeout = 3 * time.Second

type shop struct {
	site    string
	store   *minio.Client
	dir     string                 // replaces store unless it is empty
	servers map[string]*server     // by address
	primary atomic.Pointer[server] // nil if it is unknown, or not among the servers
	healthy atomic.Bool
}

// server is a member of the database. Each has its own pool, so that no order gets a connection to a
// former primary.
type server struct {
	site string
	pool *sql.DB
}

func main() {
	s, err := newShop()
	if err != nil {
		log.Fatal(err)
	}
	go s.watchStore()
	go s.watchPrimary(os.Getenv("DATABASE_NAME"))
	http.HandleFunc("POST /orders/{id}", s.serveOrder)
	http.HandleFunc("GET /healthz", s.serveHealth)
	log.Fatal(http.ListenAndServe(cmp.Or(os.Getenv("LISTEN"), "127.0.0.1:8080"), nil))
}

func newShop() (*shop, error) {
	s := &shop{site: os.Getenv("SITE"), dir: os.Getenv("STORE_DIR"), servers: map[string]*server{}}
	for _, member := range strings.Fields(os.Getenv("DATABASES")) {
		site, address, _ := strings.Cut(member, "=")
		pool, err := openDatabase(os.Getenv("ENGINE"), address, os.Getenv("DATABASE_PASSWORD"))
		if err != nil {
			return nil, err
		}
		s.servers[address] = &server{site, pool}
	}
	if len(s.servers) == 0 {
		return nil, errors.New("DATABASES: found nothing, expected SITE=ADDRESS of each server")
	}
	var err error
	s.store, err = minio.New("127.0.0.1:7070", &minio.Options{
		Creds: credentials.NewStaticV4(os.Getenv("ROOT_ACCESS_KEY"), os.Getenv("ROOT_SECRET_KEY"), ""), Region: "us-east-1", MaxRetries: 1,
	})
	return s, err
}

func openDatabase(engine, address, password string) (*sql.DB, error) {
	switch engine {
	case "postgresql":
		return sql.Open("pgx", fmt.Sprintf("host=%s dbname=shop user=shop password=%s", address, password))
	case "mariadb":
		return sql.Open("mysql", fmt.Sprintf("shop:%s@tcp(%s)/shop", password, address))
	}
	return nil, fmt.Errorf("ENGINE: found %q, expected postgresql or mariadb", engine)
}

// watchStore writes to the store every second. The database is no part of the health check: both
// sites of the city use the same primary, and the standby has none before a failover.
func (s *shop) watchStore() {
	for ; ; time.Sleep(time.Second) {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		s.healthy.Store(s.put(ctx, "healthz", s.site) == nil)
		cancel()
	}
}

// watchPrimary resolves the name of the primary four times a second, and keeps the last answer after
// an error. The shop leaves a primary in another metro alone, because the uploads have moved with it.
func (s *shop) watchPrimary(name string) {
	for ; ; time.Sleep(time.Second / 4) {
		if found, err := net.DefaultResolver.LookupIP(context.Background(), "ip4", name); err == nil {
			s.primary.Store(s.servers[found[0].String()])
		}
	}
}

func (s *shop) serveHealth(w http.ResponseWriter, _ *http.Request) {
	if !s.healthy.Load() {
		http.Error(w, "the store accepts no files", http.StatusServiceUnavailable)
	}
}

func (s *shop) serveOrder(w http.ResponseWriter, r *http.Request) {
	id, err := strconv.ParseInt(r.PathValue("id"), 10, 64)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	to := s.primary.Load()
	if to == nil {
		http.Error(w, "the database has no primary in this metro", http.StatusServiceUnavailable)
		return
	}
	if err := s.order(ctx, to, id); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	_ = json.NewEncoder(w).Encode(map[string]string{"file": s.site, "row": to.site})
}

// order stores the file inside the transaction of the row. So no row lacks its file, and a database
// that accepts no writes also stops the uploads.
func (s *shop) order(ctx context.Context, to *server, id int64) error {
	tx, err := to.pool.BeginTx(ctx, nil)
	if err != nil {
		return fmt.Errorf("database at %s: %w", to.site, err)
	}
	defer func() { _ = tx.Rollback() }()
	if _, err := tx.ExecContext(ctx, fmt.Sprintf("INSERT INTO orders VALUES (%d)", id)); err != nil {
		return fmt.Errorf("database at %s: %w", to.site, err)
	}
	if err := s.put(ctx, fmt.Sprintf("uploads/%d", id), fmt.Sprintf("order %d\n", id)); err != nil {
		return fmt.Errorf("store: %w", err)
	}
	if err := tx.Commit(); err != nil {
		return fmt.Errorf("database at %s: %w", to.site, err)
	}
	return nil
}

func (s *shop) put(ctx context.Context, key, text string) error {
	if s.dir != "" {
		return s.putFile(key, text)
	}
	_, err := s.store.PutObject(ctx, "shop", key, strings.NewReader(text), int64(len(text)), minio.PutObjectOptions{})
	return err
}

// putFile writes the file outside of the folder uploads first, so that Pharos never copies a part of it.
func (s *shop) putFile(key, text string) error {
	f, err := os.CreateTemp(s.dir, "new")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(f.Name()) }()
	_, err = f.WriteString(text)
	if err := errors.Join(err, f.Chmod(0o644), f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), filepath.Join(s.dir, key))
}
