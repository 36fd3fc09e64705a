package main

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/demo"
)

// dataFolder returns the data folder, and whether a flag or the environment selects it.
func (a *app) dataFolder() (path string, explicit bool) {
	if a.dataDir != "" {
		return a.dataDir, true
	}
	if dir := a.getenv("PHAROS_DATA_DIR"); dir != "" {
		return dir, true
	}
	return config.DefaultDataDir, false
}

// nodeFolder returns the data folder of the selected node. The folder of a demo has one subfolder
// per node; without --node, the first node that runs is selected.
func (a *app) nodeFolder() (string, error) {
	dir, _ := a.dataFolder()
	if a.node == "" {
		if nodes := nodesIn(dir); len(nodes) > 0 && !exists(api.SocketPath(dir)) {
			runs := func(name string) bool { return listens(api.SocketPath(filepath.Join(dir, name))) }
			return filepath.Join(dir, nodes[max(0, slices.IndexFunc(nodes, runs))]), nil
		}
		return dir, nil
	}
	if a.node != filepath.Base(a.node) || strings.HasPrefix(a.node, ".") {
		return "", usagef("--node %q is not a node name", a.node)
	}
	if own := filepath.Join(dir, a.node); exists(own) {
		return own, nil
	}
	if nodes := nodesIn(dir); len(nodes) > 0 {
		return "", usagef("--node %s: %s has the nodes %s", a.node, dir, strings.Join(nodes, ", "))
	}
	return dir, nil
}

// checkNode returns an error if --node names another node than the only node in the data folder.
func (a *app) checkNode(ctx context.Context, c *api.Client) error {
	dir, _ := a.dataFolder()
	if a.node == "" || exists(filepath.Join(dir, a.node)) {
		return nil
	}
	if s, err := c.Summary(ctx); err == nil && string(s.Node) != a.node { // the command itself reports err
		return usagef("--node %s: %s belongs to %s. Run the command on the host of %s, or use --server", a.node, dir, s.Node, a.node)
	}
	return nil
}

// nodesIn returns the sorted names of the nodes whose data folders are subfolders of dir.
func nodesIn(dir string) []string {
	entries, err := os.ReadDir(dir) // sorted
	if err != nil {
		return nil
	}
	var nodes []string
	for _, e := range entries {
		own := filepath.Join(dir, e.Name())
		if e.IsDir() && (exists(api.SocketPath(own)) || exists(filepath.Join(own, keyFile))) {
			nodes = append(nodes, e.Name())
		}
	}
	return nodes
}

// listens reports whether a process accepts connections on a socket. A killed node leaves its
// socket behind.
func listens(socket string) bool {
	conn, err := net.DialTimeout("unix", socket, time.Second)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// demoRunning reports whether a demo runs in its default folder.
func demoRunning() bool {
	dir := demo.DefaultDir()
	return slices.ContainsFunc(nodesIn(dir), func(name string) bool { return exists(api.SocketPath(filepath.Join(dir, name))) })
}
