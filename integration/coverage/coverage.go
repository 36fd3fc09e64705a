// Package coverage saves the counters of a pharos that soak has built with -cover. Only that build
// imports it, through the build tag cover.
//
// Go writes the counters when a program exits, and only if GOCOVERDIR is set. But tests kill most
// nodes, and start them with an environment of their own.
package coverage

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime/coverage"
	"time"

	"golang.org/x/sys/unix"
)

// folder is set by the linker.
var folder string

// The variable must be set before package main is initialized, when Go reads it. So this is an init function.
func init() {
	if unix.Access(folder, unix.W_OK) != nil { // as in the sandbox of a drill
		_ = os.Setenv("GOCOVERDIR", os.TempDir())
		return
	}
	_ = os.Setenv("GOCOVERDIR", folder)
	go saveRegularly()
}

// saveRegularly keeps one file with the counters of this process up to date. Errors only lose counts.
func saveRegularly() {
	unique := time.Now().UnixNano()
	scratch := filepath.Join(folder, fmt.Sprint("scratch-", unique))
	var kept string
	for range time.Tick(3 * time.Second) {
		_ = os.Mkdir(scratch, 0o700)
		_ = coverage.WriteCountersDir(scratch)
		written, _ := filepath.Glob(filepath.Join(scratch, "covcounters.*"))
		for _, file := range written {
			if kept == "" {
				kept = filepath.Join(folder, filepath.Base(file))
			}
			_ = os.Rename(file, kept)
		}
	}
}
