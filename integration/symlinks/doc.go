// Package symlinks tests backups and restores while an unprivileged process swaps links in their paths.
package symlinks
