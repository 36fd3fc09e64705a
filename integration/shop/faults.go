package main

import (
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/scloudstack/pharos/integration/lab/lab"
)

// part is a program that can fail.
type part struct {
	machine       *lab.Machine
	unit, process string
	fill, free    string // scripts that use up its disk or its connections, and undo that
}

// partNames are the names of the parts of a site.
var partNames = []string{"node", "database", "balancer", "store"}

func (d *deployment) part(s *site, name string) (part, error) {
	onDisk := func(m *lab.Machine, unit, process, disk string) part {
		fill, free := fillDisk(disk, d.volatileDisks(s)[m] == disk)
		return part{m, unit, process, fill, free}
	}
	switch name {
	case "node":
		return onDisk(s.edge, s.nodeUnits(), "pharos", nodeDisk), nil
	case "database":
		return onDisk(s.database, d.engine.name, d.engine.process, databaseDisk), nil
	case "store":
		return onDisk(s.edge, "versitygw", "versitygw", "/srv"), nil
	case "balancer":
		limit := `for pid in $(pgrep -x haproxy); do prlimit --pid $pid --nofile=%d:; done`
		return part{s.edge, "haproxy", "haproxy", fmt.Sprintf(limit, 8), fmt.Sprintf(limit, 2000)}, nil
	}
	return part{}, fmt.Errorf("found %q, expected one of %q", name, partNames)
}

// faults causes and repairs failures. Its methods must be called from the goroutine of the test.
type faults struct {
	*deployment
	dark     map[*site]bool // without power
	cut      map[*lab.Link]bool
	impaired map[*lab.Link]bool
	broken   map[part]bool // true if it is full
}

func newFaults(d *deployment) *faults {
	return &faults{d, map[*site]bool{}, map[*lab.Link]bool{}, map[*lab.Link]bool{}, map[part]bool{}}
}

// none reports whether everything works.
func (f *faults) none() bool { return len(f.dark)+len(f.cut)+len(f.impaired)+len(f.broken) == 0 }

// powerOff cuts all cables of some sites and then kills all their programs, so that no peer gets a
// TCP reset. Volatile disks lose the data that was not synced.
func (f *faults) powerOff(sites []*site) error {
	for _, s := range sites {
		f.dark[s] = true
	}
	f.setCables()
	return f.forSites(sites, func(s *site) (err error) {
		for _, m := range s.machines() {
			err = errors.Join(err, m.KillAll())
		}
		for m, folder := range f.volatileDisks(s) {
			err = errors.Join(err, loseUnsynced(m, folder))
		}
		if s.router != nil {
			_ = s.edge.RemoveAddress("lo", s.address) // the node may have removed its VIP
		}
		return err
	})
}

// powerOn starts all programs of some sites.
func (f *faults) powerOn(sites []*site) error {
	for _, s := range sites {
		delete(f.dark, s)
	}
	f.setCables()
	return f.forSites(sites, func(s *site) (err error) {
		if s.router != nil {
			_, err = run(s.router, "systemctl start bird")
		}
		_, failed := run(s.edge, "systemctl start versitygw "+f.app.units+" "+s.nodeUnits())
		f.startDatabase(s.database)
		if s.restorer != "" && failed == nil {
			_, failed = run(s.database, "systemctl start pharos")
		}
		if f.app.await != "" && failed == nil { // until then, an alarm about its endpoint is true
			_, failed = run(s.edge, f.app.await)
		}
		return errors.Join(err, failed)
	})
}

// startDatabase starts the programs of a database host. The server may fail to start: its disk can be
// full, and a rebuild can be running or interrupted.
func (f *faults) startDatabase(m *lab.Machine) {
	_, _ = run(m, "timeout 10 systemctl start ssh "+f.engine.name)
}

// cables returns all links and uplinks, with true for those that are cut or have an end without power.
func (f *faults) cables() map[*lab.Link]bool {
	down := map[*lab.Link]bool{}
	for _, s := range f.sites {
		at := f.lab.Site(s.name)
		for _, link := range append(at.Links(), at.Uplink()) {
			down[link] = down[link] || f.dark[s] || f.cut[link]
		}
	}
	return down
}

// setCables cuts the cables that are down, and connects all others.
func (f *faults) setCables() {
	down := f.cables()
	all := f.lab.Links()
	for _, s := range f.sites {
		all = append(all, f.lab.Site(s.name).Uplink())
	}
	for _, link := range all {
		if down[link] {
			link.Cut()
		} else {
			link.Mend()
		}
	}
}

// cutOff returns the sites that have power, but no link to another.
func (f *faults) cutOff() (names []string) {
	down := f.cables()
	for _, s := range f.sites {
		linked := slices.ContainsFunc(f.lab.Site(s.name).Links(), func(link *lab.Link) bool { return !down[link] })
		if !linked && !f.dark[s] {
			names = append(names, s.name)
		}
	}
	return names
}

func (f *faults) link(name string) (*lab.Link, error) {
	links := f.lab.Links()
	if i := slices.IndexFunc(links, func(k *lab.Link) bool { return k.Name() == name }); i >= 0 {
		return links[i], nil
	}
	return nil, fmt.Errorf("found %q, expected dwdm, lease-1 or lease-2", name)
}

func (f *faults) cutLink(link *lab.Link) {
	f.cut[link] = true
	f.setCables()
}

// loseFrames makes a link lose a tenth of its frames.
func (f *faults) loseFrames(link *lab.Link) {
	f.impaired[link] = true
	to := f.lab.Topology().Links[slices.Index(f.lab.Links(), link)].To
	to.Loss = 0.1
	link.Set(to)
}

func (f *faults) repairLink(link *lab.Link) {
	delete(f.cut, link)
	delete(f.impaired, link)
	link.Restore()
	f.setCables()
}

func (f *faults) signal(p part, s syscall.Signal) error {
	if _, known := f.broken[p]; !known {
		f.broken[p] = false
	}
	return p.machine.Signal(p.process, s)
}

func (f *faults) fill(p part) error {
	f.broken[p] = true
	_, err := run(p.machine, p.fill)
	return err
}

// repairPart ends all faults of a part, and starts it if its site has power.
func (f *faults) repairPart(p part) error {
	signal := syscall.SIGCONT
	if f.broken[p] && p.unit == f.engine.name {
		signal = syscall.SIGKILL // MariaDB would notice the free space only after a minute
	}
	delete(f.broken, p)
	err := p.machine.Signal(p.process, signal)
	_, failed := run(p.machine, p.free)
	err = errors.Join(err, failed)
	for s := range f.dark {
		if slices.Contains(s.machines(), p.machine) {
			return err
		}
	}
	if p.unit == f.engine.name {
		f.startDatabase(p.machine)
		return err
	}
	_, failed = run(p.machine, "systemctl start "+p.unit)
	return errors.Join(err, failed)
}

// repairAll ends all faults.
func (f *faults) repairAll() (err error) {
	for _, link := range f.lab.Links() {
		f.repairLink(link)
	}
	for p := range f.broken {
		err = errors.Join(err, f.repairPart(p))
	}
	return errors.Join(err, f.powerOn(slices.DeleteFunc(slices.Clone(f.sites), func(s *site) bool { return !f.dark[s] })))
}
