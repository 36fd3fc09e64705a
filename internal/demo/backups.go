package demo

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"filippo.io/age"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/atomicfile"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	recoveryKeyFile = "recovery.key"
	backupSite      = "remote"         // has the store, and its node makes the backups
	recentBackup    = 15 * time.Second // a log that is complete to this age is being stored
)

// prepareBackups creates the store of the backups and their key, unless they exist.
func prepareBackups(demo string) error {
	if err := os.MkdirAll(filepath.Join(demo, "stores", "vault"), 0o750); err != nil {
		return err
	}
	path := filepath.Join(demo, recoveryKeyFile)
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	key, err := age.GenerateHybridIdentity()
	if err != nil {
		return err
	}
	return atomicfile.WriteUnsynced(path, []byte(key.String()+"\n"), 0o600)
}

// backedUp returns an error until the backup of the database is complete to a time, and has no open gap.
func (d *Demo) backedUp(ctx context.Context, to time.Time) error {
	client := api.NewSocketClient(api.SocketPath(d.nodeDir(sites[siteIndex(backupSite)].node)))
	defer client.Close()
	copies, err := client.Replication(ctx)
	for _, c := range copies {
		if c.Dataset == databaseName && !c.Base.IsZero() && c.CompleteTo.After(to) {
			return nil
		}
	}
	return errors.Join(fmt.Errorf("the backup of %s is not up to date", databaseName), err)
}

// primary returns the server that the nodes publish as the primary.
func (d *Demo) primary(ctx context.Context) (*server, error) {
	address, err := d.resolver(primaryName, "").resolve(ctx)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(d.db.servers, func(s *server) bool { return s.database == address })
	if i < 0 {
		return nil, fmt.Errorf("%s is no server of the demo", address)
	}
	return d.db.servers[i], nil
}

// dropTable drops the table of the orders at the primary, and describes the effect and the remedy.
func (d *Demo) dropTable(ctx context.Context) (string, error) {
	if text := d.missingTable(ctx); text != "" {
		return text, nil
	}
	f := d.faults.Load()
	primary, err := d.primary(ctx)
	if err != nil {
		return "", fmt.Errorf("the primary of %s is not known: %w", databaseName, err)
	}
	if !f.alive(primary.name) || !f.reaches(primary.name, backupSite) {
		return "", fmt.Errorf("the table stays, because %s can't be backed up from %s to %s: revive or reconnect these sites", databaseName, primary.name, backupSite)
	}
	if err := await(ctx, noticeWithin, func() error { return d.backedUp(ctx, time.Now().Add(-recentBackup)) }); err != nil {
		return "", d.gaveUp(err)
	}
	at, err := d.drop(ctx, primary)
	if err != nil {
		return "", fmt.Errorf("DROP TABLE at %s: %w", primary.name, err)
	}
	text := fmt.Sprintf("%s: the table orders was dropped just after %s UTC.\n", primary.name, at.Format(time.TimeOnly))
	d.sayf("%s  %s", clock(), text)
	replicas := slices.DeleteFunc(slices.Clone(d.db.servers), func(s *server) bool { return s == primary || !f.reaches(primary.name, s.name) })
	if err := await(ctx, noticeWithin, func() error { return d.dropArrived(ctx, at, replicas) }); err != nil {
		return text, d.gaveUp(err)
	}
	text += "The customer's orders fail."
	if n := len(replicas); n > 0 {
		text += fmt.Sprintf(" The %s at %s %s dropped the table too.", words.Plural(n, "replica", "replicas"),
			words.And(words.Each(replicas, func(s *server) string { return s.name })), words.Plural(n, "has", "have"))
	}
	return text + "\n" + d.restoreAdvice(), nil
}

// drop drops the table, and returns the last whole second before the commit. The commit waits for the
// next second while the table is locked, so that this second separates it from all confirmed orders.
func (d *Demo) drop(ctx context.Context, primary *server) (time.Time, error) {
	ctx, cancel := context.WithTimeout(ctx, noticeWithin)
	defer cancel()
	conn, err := primary.connectAsShop(ctx)
	if err != nil {
		return time.Time{}, err
	}
	defer func() { _ = conn.Close(ctx) }()
	if err := conn.Exec(ctx, "BEGIN; DROP TABLE orders").Close(); err != nil {
		return time.Time{}, err
	}
	at := time.Now().UTC().Truncate(time.Second).Add(time.Second)
	if !supervise.Sleep(ctx, time.Until(at)+time.Millisecond) {
		return at, ctx.Err()
	}
	d.mu.Lock()
	d.state.Database.Dropped = at
	err = d.save()
	d.mu.Unlock()
	if err != nil {
		return at, err
	}
	return at, conn.Exec(ctx, "COMMIT").Close()
}

// dropArrived returns an error until the drop at a time has reached the customer, the replicas and the backup.
func (d *Demo) dropArrived(ctx context.Context, at time.Time, replicas []*server) error {
	if record := d.customer.record(); len(record) == 0 || record[len(record)-1].confirmed() {
		return errors.New("no order of the customer has failed")
	}
	for _, s := range replicas {
		if !s.lacksTable(ctx) {
			return fmt.Errorf("the replica at %s has not dropped the table", s.name)
		}
	}
	return d.backedUp(ctx, at)
}

// missingTable returns the cause of the failing orders and its remedy, or "" unless the primary lacks the table.
func (d *Demo) missingTable(ctx context.Context) string {
	if primary, err := d.primary(ctx); err != nil || !primary.lacksTable(ctx) {
		return ""
	}
	return fmt.Sprintf("The customer's orders fail: %s has no table orders, and so none of the confirmed orders.\n", databaseName) + d.restoreAdvice()
}

// restoreAdvice returns the lines with the command that undoes the last drop.
func (d *Demo) restoreAdvice() string {
	d.mu.Lock()
	at := d.state.Database.Dropped
	d.mu.Unlock()
	if at.IsZero() { // the user has dropped it
		return fmt.Sprintf("Choose a time from the backup:\n  %s\n", d.command("backup list "+databaseName))
	}
	when := at.Format(time.TimeOnly)
	if time.Since(at) > time.Hour {
		when = at.Format(time.RFC3339)
	}
	return fmt.Sprintf("The backup still has it. Return to the second before the drop:\n  %s\n", d.command("restore "+databaseName+" --at "+when))
}

// lacksTable reports whether the server answers, and has no table orders.
func (s *server) lacksTable(ctx context.Context) bool {
	conn, err := s.connectAsShop(ctx)
	if err != nil {
		return false
	}
	defer func() { _ = conn.Close(ctx) }()
	result := conn.ExecParams(ctx, "SELECT 1 WHERE to_regclass('orders') IS NULL", nil, nil, nil, nil).Read()
	return len(result.Rows) > 0
}
