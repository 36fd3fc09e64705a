// Package appfolder finds out whether an application could use the copies of its folders.
//
// A copy takes the owner of the top folder at its target (see package store). That fails if this folder does not belong
// to the application, or if the node may not give files away. Nothing shows it until the application writes there, after
// a failover.
//
// Each node inspects its own folders, and sends their states in its node report. The user of the application is not
// configured: it is the one that owns the top folder of the dataset, or most of its files, at any site. A Watcher has the goroutine of its Run.
package appfolder
