// Package sandbox runs programs where they can't reach production: in new user, network, mount, IPC
// and PID namespaces, with one bridge and no route out. It needs no privilege.
//
// Start executes this program again, which must call Main first. That process builds the sandbox and
// then only reaps orphans and relays the frames of cables. Its child, the agent, has no capability to
// change mounts. It serves calls on a Unix socket outside the sandbox, one for each connection.
//
// The first process ends when its standard input is closed, so also when the node is killed. The
// kernel then ends all other processes and removes the mounts and the network. Clean removes the files.
// Results of calls come from a place where restored data is executed, so they are not trusted.
package sandbox
