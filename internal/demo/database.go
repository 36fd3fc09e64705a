package demo

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/scloudstack/pharos/deploy"
)

const databaseName = "shopdb"

// serverSettings keep the servers small. With mmap, a crash leaves nothing in /dev/shm.
const serverSettings = `unix_socket_directories = ''
shared_buffers = 16MB
dynamic_shared_memory_type = mmap
wal_log_hints = on
wal_init_zero = off
max_wal_size = 64MB
wal_keep_size = 128MB
max_slot_wal_keep_size = 1GB
`

const credentials = `monitor pharos %[1]s
admin pharos_admin %[1]s
backup pharos_backup %[1]s
options sslmode=disable
`

const shopAccounts = `CREATE ROLE shop LOGIN PASSWORD 'change-me';
CREATE DATABASE shop OWNER shop;
CREATE ROLE pharos LOGIN PASSWORD 'change-me';
GRANT pg_read_all_stats TO pharos;
CREATE ROLE pharos_backup REPLICATION LOGIN PASSWORD 'change-me';
`

const shopTables = `
\connect shop
SET ROLE shop;
CREATE TABLE orders (id bigint PRIMARY KEY, item text NOT NULL, shop text NOT NULL);
`

// databaseState is saved between runs, once the servers exist.
type databaseState struct {
	Bin      string `json:"bin"` // folder of the programs
	Port     uint16 `json:"port"`
	Stores   uint16 `json:"stores"`   // port on which the nodes serve the uploads to each other
	Password string `json:"password"` // of all accounts: other users of this machine can reach the servers
	// Dropped is the last second before the last drop of the table orders; zero if there was none.
	Dropped time.Time `json:"dropped,omitzero"`
}

// database is the shop's database, with a PostgreSQL server at each site.
type database struct {
	installation
	databaseState
	dir     string
	servers []*server
}

// openDatabase writes the settings of the servers and the accounts of the nodes. It starts nothing.
func openDatabase(demo string, in installation, saved databaseState, isCut func(a, b string) bool) (*database, error) {
	dir, err := filepath.EvalSymlinks(filepath.Join(demo, databasesDir))
	if err != nil {
		return nil, fmt.Errorf("the servers of the last demo are gone: delete %s to start again: %w", demo, err)
	}
	if err := checkOwn(filepath.Join(demo, databasesDir)); err != nil {
		return nil, fmt.Errorf("%w: delete %s to start again", err, demo)
	}
	db := &database{installation: in, databaseState: saved, dir: dir}
	err = errors.Join(
		db.write("postgresql.conf", serverSettings),
		db.write("rebuild-postgresql", deploy.RebuildPostgreSQL),
		db.write("pgpass", "*:*:*:*:"+db.Password+"\n"),
		os.WriteFile(filepath.Join(demo, databaseName+".credentials"), fmt.Appendf(nil, credentials, db.Password), 0o600),
		prepareBackups(demo),
	)
	for _, at := range sites {
		s := &server{site: at, db: db, wire: wire{site: at.name, isCut: isCut}}
		db.servers = append(db.servers, s)
		err = errors.Join(err, os.MkdirAll(s.dir(), 0o700), db.give(s.dir()), db.write(s.name+".rebuild", s.rebuildSettings()))
	}
	if err != nil {
		return nil, fmt.Errorf("demo database: %w", err)
	}
	return db, nil
}

// write writes a file that only the servers can read.
func (db *database) write(name, text string) error {
	path := filepath.Join(db.dir, name)
	return errors.Join(os.WriteFile(path, []byte(text), 0o600), db.give(path))
}

func (db *database) dsn(host netip.Addr, user, name string) string {
	return fmt.Sprintf("host=%s port=%d dbname=%s user=%s password=%s sslmode=disable", host, db.Port, name, user, db.Password)
}

// create sets up the primary at the first site, and copies it to the others.
func (db *database) create(ctx context.Context) error {
	primary := db.servers[0]
	statements := strings.ReplaceAll(shopAccounts+deploy.PostgreSQLAccounts+shopTables, "change-me", db.Password)
	if err := errors.Join(db.write("password", db.Password), db.write("shop.sql", statements)); err != nil {
		return fmt.Errorf("demo database: %w", err)
	}
	if err := primary.run(ctx, "initdb", "-D", primary.data(), "-U", "postgres", "-A", "scram-sha-256", "--pwfile", filepath.Join(db.dir, "password"),
		"--no-locale", "-E", "UTF8", "--no-sync"); err != nil {
		return err
	}
	if err := primary.start(ctx); err != nil {
		return err
	}
	if err := primary.run(ctx, "psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-d", primary.own(), "-f", filepath.Join(db.dir, "shop.sql")); err != nil {
		return err
	}
	source := fmt.Sprintf("host=%s port=%d user=replicator", primary.database, db.Port)
	for _, s := range db.servers[1:] {
		if err := s.run(ctx, "pg_basebackup", "-d", source, "-D", s.data(), "-R", "-c", "fast", "--no-sync"); err != nil {
			return err
		}
	}
	return nil
}

// start starts the servers that are not killed.
func (db *database) start(ctx context.Context, killed func(site string) bool) error {
	var group errgroup.Group
	for _, s := range db.servers {
		if !killed(s.name) {
			group.Go(func() error { return s.start(ctx) })
		}
	}
	return group.Wait()
}

func (db *database) stop() {
	for _, s := range db.servers {
		s.kill()
	}
}
