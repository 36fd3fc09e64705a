package replication

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"runtime/metrics"
	"time"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// A run that needs more memory than the node has never fails: the kernel kills the node, and each start begins that
// run again. So a run leaves a mark in the data folder until it ends.

// mostKills is the number of unfinished runs in a row that counts as a failure.
const mostKills = 3

// runMark is the content of that mark.
type runMark struct {
	Kills  int    `json:"kills"` // during the runs before this one
	Memory uint64 `json:"memory_bytes"`
	Limit  uint64 `json:"limit_bytes"` // of Go's memory; math.MaxInt64 if there is none
}

func (j *job) markFile() string { return j.stateFile() + ".running" }

// markRun keeps the mark up to date until end is called. The first samples follow each other closely,
// because a run can reach a low limit within its first second.
func (j *job) markRun(ctx context.Context) (end func()) {
	if j.cfg.Folder == "" {
		return func() {}
	}
	stop := start(ctx, func(ctx context.Context) {
		samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}, {Name: "/gc/gomemlimit:bytes"}}
		saved := uint64(0)
		for pause := 50 * time.Millisecond; supervise.Sleep(ctx, pause); pause = min(pause+pause/4, time.Second) {
			metrics.Read(samples)
			if used := samples[0].Value.Uint64() - samples[1].Value.Uint64(); used > saved+saved/8 {
				saved = used
				_ = saveJSON(j.markFile(), runMark{j.kills, used, samples[2].Value.Uint64()}) // saveState reports the disk
			}
		}
	})
	return func() {
		stop()
		j.kills = 0
		_ = os.Remove(j.markFile())
	}
}

// noteKills fails the job if the node was killed in its last runs. It returns the number of failures for the pause
// before the next run: none unless memory was short, because other causes do not depend on the run.
func (j *job) noteKills() (failures int) {
	var last runMark
	if text, err := os.ReadFile(j.markFile()); err != nil || json.Unmarshal(text, &last) != nil {
		return 0
	}
	j.kills = last.Kills + 1
	if j.kills < mostKills {
		return 0
	}
	cause := "see the journal of its host"
	if last.Limit < math.MaxInt64 && last.Memory > last.Limit/2 {
		failures = j.kills - mostKills + 1
		cause = fmt.Sprintf("that is near its limit of %s: raise MemoryMax of its unit", words.Bytes(float64(last.Limit)))
	}
	err := fmt.Errorf("node %s was killed in each of the last %d runs, at last with %s of memory; %s", j.cfg.Node, j.kills, words.Bytes(float64(last.Memory)), cause)
	j.log.Error("replication failed", "error", err)
	j.report(func(s *State) {
		s.finish(err, s.Started)
		if failures == 0 {
			s.Previous, s.Condition = Failing, Copying // it begins again at once
		}
	})
	return failures
}
