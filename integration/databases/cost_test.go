package databases

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"
)

// measureCost logs the CPU time and the memory of a node without databases and with ten, if PHAROS_SOAK is set.
func measureCost(t *testing.T, start func(databases int) *node) {
	t.Helper()
	if os.Getenv("PHAROS_SOAK") == "" {
		return
	}
	for range 3 {
		for _, databases := range []int{0, 10} {
			e := start(databases)
			time.Sleep(5 * time.Second) // until all connections are open
			before := e.cpu()
			time.Sleep(20 * time.Second)
			t.Logf("%d databases: %.2f %% of a core, %d MB", databases, (e.cpu()-before).Seconds()/20*100, e.memory())
			e.Kill()
		}
	}
}

// cpu returns the CPU time of the node.
func (e *node) cpu() time.Duration {
	fields := e.proc("stat")
	user, err1 := strconv.Atoi(fields[13])
	system, err2 := strconv.Atoi(fields[14])
	if err1 != nil || err2 != nil {
		e.t.Fatal(err1, err2)
	}
	const tick = 10 * time.Millisecond
	return time.Duration(user+system) * tick
}

// memory returns the resident memory of the node in MB.
func (e *node) memory() int {
	pages, err := strconv.Atoi(e.proc("statm")[1])
	if err != nil {
		e.t.Fatal(err)
	}
	return pages * os.Getpagesize() >> 20
}

func (e *node) proc(name string) []string {
	e.t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", e.Process().PID, name))
	if err != nil {
		e.t.Fatal(err)
	}
	return strings.Fields(string(text))
}
