// Package deploy has the files of this folder that the program itself runs.
package deploy

import "embed"

// PostgreSQLAccounts has the statements that create the accounts for a change of the primary.
//
//go:embed databases/postgresql.sql
var PostgreSQLAccounts string

// RebuildPostgreSQL is the script that turns a former primary into a replica.
//
//go:embed databases/rebuild-postgresql
var RebuildPostgreSQL string

// DropIns has the drop-ins that 'pharos systemd' fills in.
//
//go:embed drop-ins/pharos/*.conf
var DropIns embed.FS

// Databases has the SQL scripts that 'pharos databases setup' runs.
//
//go:embed databases/*.sql
var Databases embed.FS
