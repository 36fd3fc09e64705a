package summary

import (
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// returnsAfterCopies reports services whose automatic return waits for the copies of their datasets.
func (v *view) returnsAfterCopies() (list []Problem) {
	for _, s := range v.Services {
		i := slices.IndexFunc(s.Waiting, func(w policy.WaitStatus) bool { return len(w.Datasets) > 0 })
		if i < 0 {
			continue
		}
		w := s.Waiting[i]
		list = append(list, Problem{
			Code: policy.AlarmReturnWaiting, Cause: fmt.Sprintf("return/%s/%s", w.Site, s.Service), Severity: policy.Warning,
			Title:   fmt.Sprintf("%s waits for a complete copy of %s to return to %s", s.Service, words.And(w.Datasets), w.Site),
			Advice:  "It returns by itself once the copy is younger than its rpo, or than two intervals without that key.",
			Command: "pharos replication status " + w.Datasets[0],
		})
	}
	return list
}
