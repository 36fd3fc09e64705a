// Package node runs a Pharos node. It builds the parts from the settings, runs the loop around
// decide.State, reloads configuration and zones, and stops the parts in order.
//
// Inputs are checked settings (internal/config), results of health checks, messages of other nodes
// and API requests (Node implements api.Backend). Outputs are revisions for the DNS server, targets
// for the prober, entries on disk, logs and metrics. Node.Run returns once all goroutines have
// ended.
//
// Three owners share the state:
//
//   - The loop (loop.go) is the only user of decide.State.
//   - internal/disk is the only user of the database file. A disk that hangs delays only the orders
//     that must wait for it.
//   - The deployment (deploy.go) has the running settings and zones. A reload builds the next deployment
//     separately and replaces the running deployment completely or not at all.
package node
