package node

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// serviceManager reports the state of the node to the service manager, see sd_notify(3). The zero
// value reports nothing.
type serviceManager struct {
	addr     *net.UnixAddr
	watchdog time.Duration // 0 if the watchdog is off
	log      *slog.Logger
}

// newServiceManager reads NOTIFY_SOCKET, WATCHDOG_USEC and WATCHDOG_PID. It removes them from the
// environment, so that no child process reports in the name of the node.
func newServiceManager(log *slog.Logger) serviceManager {
	n := serviceManager{log: log}
	path := os.Getenv("NOTIFY_SOCKET")
	usec, uerr := strconv.ParseInt(os.Getenv("WATCHDOG_USEC"), 10, 64)
	pid := os.Getenv("WATCHDOG_PID")
	for _, k := range []string{"NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"} {
		os.Unsetenv(k)
	}
	if path == "" || (path[0] != '/' && path[0] != '@') {
		return n
	}
	n.addr = &net.UnixAddr{Name: path, Net: "unixgram"}
	thisProcess := pid == "" || pid == strconv.Itoa(os.Getpid())
	if uerr == nil && usec > 0 && thisProcess {
		n.watchdog = time.Duration(usec) * time.Microsecond
	}
	return n
}

func (n serviceManager) send(state string) {
	if n.addr == nil {
		return
	}
	if err := n.trySend(state); err != nil {
		n.log.Warn("can't notify the service manager", "state", state, "error", err)
	}
}

func (n serviceManager) trySend(state string) error {
	c, err := net.DialUnix("unixgram", nil, n.addr)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.SetWriteDeadline(time.Now().Add(time.Second)); err != nil {
		return err
	}
	_, err = c.Write([]byte(state))
	return err
}

func (n serviceManager) ready(status string) { n.send("READY=1\nSTATUS=" + status) }
func (n serviceManager) stopping()           { n.send("STOPPING=1\nSTATUS=stopping") }

// reloading reports the start of a reload; ready reports its end. Type=notify-reload requires the
// monotonic time (sd_notify(3)).
func (n serviceManager) reloading() {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		n.log.Warn("can't read the monotonic clock", "error", err)
		return
	}
	n.send(fmt.Sprintf("RELOADING=1\nMONOTONIC_USEC=%d", ts.Nano()/1000))
}

// watch notifies the watchdog twice in each of its periods, as long as alive returns in time. It
// returns when ctx ends.
func (n serviceManager) watch(ctx context.Context, check func(context.Context) error) error {
	if n.watchdog == 0 {
		<-ctx.Done()
		return nil
	}
	return every(ctx, n.watchdog/2, func() {
		alive, cancel := context.WithTimeout(ctx, n.watchdog/2)
		defer cancel()
		if err := check(alive); err == nil {
			n.send("WATCHDOG=1")
		} else if ctx.Err() == nil {
			n.log.Error("the node's loop does not respond: the watchdog is not notified", "error", err)
		}
	})
}
