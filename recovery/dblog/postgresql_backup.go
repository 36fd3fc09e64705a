package dblog

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/scloudstack/pharos/database"
)

// StartBaseBackup starts a base backup. The slot retains the log that it needs.
func (p *postgreSQL) StartBaseBackup(ctx context.Context) (*BaseBackup, error) {
	s := &stream{postgreSQL: p}
	defer s.close()
	system, name, err := s.open(ctx)
	if err == nil {
		err = s.createSlot(ctx)
	}
	if err != nil {
		return nil, err
	}
	cmd, err := baseBackupCommand(ctx, p.DSN)
	if err != nil {
		return nil, err
	}
	b := &BaseBackup{
		cmd:      cmd,
		Position: position(walStream(name, system.Timeline), uint64(system.XLogPos)&^(Segment-1)),
		end:      func() (uint64, error) { return p.flushed(ctx) },
	}
	b.cmd.Stderr = &b.errors
	if b.Reader, err = b.cmd.StdoutPipe(); err != nil {
		return nil, err
	}
	if err := b.cmd.Start(); err != nil {
		return nil, fmt.Errorf("pg_basebackup: %w", err)
	}
	return b, nil
}

// flushed returns the end of the log on the server.
func (p *postgreSQL) flushed(ctx context.Context) (uint64, error) {
	s := &stream{postgreSQL: p}
	defer s.close()
	if err := s.connectSQL(ctx); err != nil {
		return 0, err
	}
	return s.position(ctx, "SELECT pg_current_wal_flush_lsn()")
}

// baseBackupCommand returns pg_basebackup for a server. No password is an argument, because other users can read those.
func baseBackupCommand(ctx context.Context, text string) (*exec.Cmd, error) {
	dsn, err := database.ParsePostgreSQL(text)
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, "pg_basebackup", "--dbname", dsn.Public, "--format", "tar", "--wal-method", "none", "--pgdata", "-", "--checkpoint", "fast", "--no-password")
	cmd.Env = append(os.Environ(), "PGPASSWORD="+dsn.Config.Password)
	if dsn.KeyPassword != "" { // libpq has no variable for it
		cmd.Env = append(cmd.Env, "PGSERVICEFILE=/dev/stdin", "PGSERVICE=pharos")
		cmd.Stdin = strings.NewReader("[pharos]\nsslpassword=" + dsn.KeyPassword + "\n")
	}
	return cmd, nil
}

// createSlot creates the slot if there is none, or if the server has invalidated it because of max_slot_wal_keep_size.
func (s *stream) createSlot(ctx context.Context) error {
	const duplicate = "42710"
	invalid, err := s.value(ctx, "SELECT count(*) FROM pg_replication_slots WHERE restart_lsn IS NULL AND slot_name = '"+s.slot+"'")
	if err == nil && invalid != "0" {
		err = s.drop(ctx)
	}
	if err != nil {
		return err
	}
	_, err = pglogrepl.CreateReplicationSlot(ctx, s.replication, s.slot, "", pglogrepl.CreateReplicationSlotOptions{Mode: pglogrepl.PhysicalReplication, SnapshotAction: "RESERVE_WAL"})
	if known := new(pgconn.PgError); errors.As(err, &known) && known.Code == duplicate {
		err = nil
	}
	return err
}
