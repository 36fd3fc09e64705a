// Package deploy has the files of this folder that the program itself runs.
package deploy

import _ "embed"

// PostgreSQLAccounts has the statements that create the accounts for a change of the primary.
//
//go:embed databases/postgresql.sql
var PostgreSQLAccounts string

// RebuildPostgreSQL is the script that turns a former primary into a replica.
//
//go:embed databases/rebuild-postgresql
var RebuildPostgreSQL string
