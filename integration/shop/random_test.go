package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// draft is a random script while it is drawn.
type draft struct {
	*rand.Rand
	lines   []string
	repairs []string // of the faults that last
}

// mainEvents are the hard parts of nights. Each begins in a healthy deployment, and lasts long enough to be judged.
var mainEvents = []struct {
	name string
	draw func(*draft)
}{
	{"primary lost", func(d *draft) {
		if how := d.pick("off", "off", "kill", "freeze"); how == "off" {
			d.fail("off city-a", "on city-a")
		} else {
			d.fail(how+" city-a database", "repair city-a database")
		}
		d.add("wait 18s")
	}},
	{"metro lost", func(d *draft) {
		d.add("off city-a city-b", "await remote", "wait 3s")
		d.repairs = append(d.repairs, "on city-a", "on city-b")
	}},
	{"partition", func(d *draft) {
		for link := range strings.FieldsSeq(d.pick("dwdm lease-1", "dwdm lease-2", "lease-1 lease-2", "dwdm lease-1 lease-2")) {
			d.fail("cut "+link, "reconnect "+link)
		}
		d.add("wait 18s")
		d.switchover()
	}},
	{"failure during a run", func(d *draft) {
		d.switchover()
		d.anyFault()
		d.add("wait 18s")
	}},
	{"restore", func(d *draft) {
		d.add(withRestores, "wait 2s", "run city-a date -u +%FT%TZ >/run/before", "wait 2s", "drop-table city-a", "wait 1s")
		d.add("run city-a pharos restore --plan repair --at $(cat /run/before) --reason INC-1", "finish city-a", "await city-a")
	}},
}

// randomScript returns the script of a night: a main event, and then two or three short failures that overlap
// with it, with repairs and planned work in between.
func randomScript(seed, stream uint64) string {
	d := &draft{Rand: rand.New(rand.NewPCG(seed, stream))}
	event := mainEvents[d.IntN(len(mainEvents))]
	d.add("# " + event.name)
	event.draw(d)
	for range 2 + d.IntN(2) {
		if slices.Contains(d.lines, withRestores) {
			d.faultWithRestores()
		} else {
			d.plannedWork()
			d.anyFault()
		}
		d.add(d.pick("wait 2s", "wait 2s", "wait 6s"))
		if i := d.IntN(2 * len(d.repairs)); i < len(d.repairs) {
			d.add(d.repairs[i])
			d.repairs = slices.Delete(d.repairs, i, i+1)
		}
	}
	return strings.Join(d.lines, "\n")
}

func (d *draft) add(lines ...string)        { d.lines = append(d.lines, lines...) }
func (d *draft) pick(list ...string) string { return list[d.IntN(len(list))] }
func (d *draft) site() string               { return d.pick("city-a", "city-a", "city-b", "remote") }

func (d *draft) fail(fault, repair string) {
	d.add(fault)
	d.repairs = append(d.repairs, repair)
}

func (d *draft) switchover() {
	d.add("try "+d.site()+" pharos switchover to-remote --reason CHG-1", "wait "+d.pick("1s", "3s", "6s"))
}

func (d *draft) plannedWork() {
	switch d.IntN(6) {
	case 0:
		d.switchover()
	case 1:
		d.add("try " + d.site() + d.pick(" pharos replication run uploads --full", " pharos reload"))
	}
}

func (d *draft) anyFault() {
	switch at := d.site(); d.IntN(6) {
	case 0:
		d.fail("off "+at, "on "+at)
	case 1, 2:
		d.linkFault()
	default:
		d.partFault(at, d.pick(partNames...))
	}
}

// faultWithRestores spares the database at remote, which must stay stopped in that variant.
func (d *draft) faultWithRestores() {
	if d.IntN(3) == 0 {
		d.linkFault()
	} else {
		d.partFault(d.site(), d.pick("node", "store"))
	}
}

func (d *draft) linkFault() {
	link := d.pick("dwdm", "lease-1", "lease-2")
	d.fail(d.pick("cut ", "cut ", "lossy ")+link, "reconnect "+link)
}

func (d *draft) partFault(at, part string) {
	d.fail(fmt.Sprintf("%s %s %s", d.pick("kill", "freeze", "fill"), at, part), fmt.Sprintf("repair %s %s", at, part))
}

func TestHardNightsAreDrawnOften(t *testing.T) {
	const nights = 500
	drawn := map[string]int{}
	for seed := range uint64(nights) {
		lines := strings.Split(randomScript(seed, 0), "\n")
		drawn[strings.TrimPrefix(lines[0], "# ")]++
		for _, line := range lines[1:] {
			if _, _, err := parseStep(line); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
	}
	for _, event := range mainEvents {
		if drawn[event.name] < nights*15/100 {
			t.Errorf("found %q in %d of %d nights, expected at least 15 %%", event.name, drawn[event.name], nights)
		}
	}
}
