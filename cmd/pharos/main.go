// Command pharos runs a node of a Pharos cluster, and is the command line for it.
//
// Each noun (override, site, zone ...) has one file with its commands and their output. The package
// only parses flags, calls the node's API and prints: decisions and checks belong to other
// packages.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/scloudstack/pharos/drill"
	"github.com/scloudstack/pharos/machine"
)

func main() { os.Exit(new(app).run()) }

// run returns the exit code instead of exiting, so that deferred calls run.
func (a *app) run() int {
	drill.Inside()
	machine.Helper()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	a.out, a.err, a.getenv = os.Stdout, os.Stderr, os.Getenv
	return a.execute(ctx, os.Args[1:])
}
