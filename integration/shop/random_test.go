package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// randomScript returns the script of a night: three to five failures that overlap, with repairs and
// planned work in between. Most are short, and some outlast the time for detection.
func randomScript(seed uint64) string {
	r := rand.New(rand.NewPCG(seed, 0))
	pick := func(list ...string) string { return list[r.IntN(len(list))] }
	site := func() string { return pick("city-a", "city-a", "city-b", "remote") }
	var script, repairs []string
	long := r.IntN(3)
	for i := range 3 + r.IntN(3) {
		if r.IntN(3) == 0 {
			at := site()
			script = append(script, pick(
				"try "+at+" pharos switchover to-remote --reason CHG-1\nwait "+pick("1s", "3s", "6s"),
				"try "+at+" pharos switchover to-remote --reason CHG-1\nwait "+pick("1s", "3s", "6s"),
				"try "+at+" pharos replication run uploads --full",
				"try "+at+" pharos reload",
			))
		}
		var fault, repair string
		switch at, link, part := site(), pick("dwdm", "lease-1", "lease-2"), pick(partNames...); r.IntN(6) {
		case 0:
			fault, repair = "off "+at, "on "+at
		case 1, 2:
			fault, repair = pick("cut ", "cut ", "lossy ")+link, "reconnect "+link
		default:
			fault, repair = fmt.Sprintf("%s %s %s", pick("kill", "freeze", "fill"), at, part), fmt.Sprintf("repair %s %s", at, part)
		}
		script, repairs = append(script, fault, map[bool]string{true: "wait 16s", false: "wait 2s"}[i == long]), append(repairs, repair)
		if j := r.IntN(2 * len(repairs)); j < len(repairs) {
			script, repairs = append(script, repairs[j]), slices.Delete(repairs, j, j+1)
		}
	}
	return strings.Join(script, "\n")
}
