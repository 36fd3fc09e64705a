// Package backup tests the restore of databases with real servers.
package backup
