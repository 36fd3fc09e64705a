package drill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/scloudstack/pharos/drill/sandbox"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// restore is a dataset with recovery points in a drill.
type restore struct {
	dataset  replication.Dataset
	choice   replication.Choice
	database *Database      // nil for files
	address  netip.AddrPort // of the database
	progress meter.Progress
	guest    *guest // nil unless it is a virtual machine
}

// check chooses the states to restore, and creates the sandbox.
func (x *execution) check(ctx context.Context) (string, error) {
	ctx, cancel := supervise.WithStallLimit(ctx, x.plan.Timeout)
	defer cancel()
	if err := x.choose(ctx); err != nil {
		return "", err
	}
	if obstacles := append(x.obstacles(), x.checkMachines(ctx)...); len(obstacles) > 0 {
		return "", errors.New(strings.Join(obstacles, "; "))
	}
	var err error
	x.box, err = sandbox.Start(ctx, x.sandboxConfig())
	if err == nil {
		err = x.checkServers(ctx)
	}
	return fmt.Sprintf("no obstacles; the sandbox runs on %s in %s", x.cfg.Node, Folder(x.run)), err
}

// checkServers returns an error if the sandbox lacks the programs of a database, which obstacles has found on the host.
func (x *execution) checkServers(ctx context.Context) error {
	for _, r := range x.restores {
		if r.database == nil {
			continue
		}
		var installed bool
		if err := x.box.Call(ctx, callInspect, x.server(r), &installed); err != nil {
			return err
		}
		if !installed {
			return fmt.Errorf("%s: this host has %s, but in a folder that the sandbox does not show or can't read: move it below /usr or /opt",
				r.dataset.Name, strings.TrimSpace(r.database.Engine.Title+" "+r.choice.Version))
		}
	}
	return nil
}

func (x *execution) timedOut() error {
	return fmt.Errorf("no result within the timeout of the plan (%s)", words.Exact(x.plan.Timeout))
}

func (x *execution) choose(ctx context.Context) (err error) {
	for _, name := range x.plan.Restorable {
		r := &restore{}
		r.dataset, err = x.cluster.Dataset(name)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(x.plan.Databases, func(d Database) bool { return d.Dataset == name }); i >= 0 {
			r.database = &x.plan.Databases[i]
			r.address, err = r.database.address(ctx)
			if err != nil {
				return fmt.Errorf("the address of %s at %s is not known: %w", r.database.Name, x.plan.To, err)
			}
		}
		r.guest = x.newGuest(r)
		x.restores = append(x.restores, r)
	}
	at := x.run.Drill.Time
	choices, err := replication.Choose(ctx, words.Each(x.restores, func(r *restore) replication.Dataset {
		d := r.dataset.AsOf(x.run.Drill.AsOf)
		d.Targets = x.plan.Surviving(d)
		return d
	}), at)
	if _, is := errors.AsType[*replication.TimeError](err); is && x.run.Drill.Earlier() { // a mistake of the operator
		return canceled{err}
	}
	for i, c := range choices {
		x.restores[i].choice = c
		x.omitStores(x.restores[i])
	}
	x.run.Drill.Choices = choices
	return err
}

// omitStores notes the stores of a dataset that the drill does not read, or on which it must not depend.
func (x *execution) omitStores(r *restore) {
	for _, t := range r.dataset.Targets {
		read := t.Name == r.choice.Store
		x.omitIf(!read, "the recovery points of %s in %s", r.dataset.Name, t.Name)
		x.omitIf(read && x.plan.loses(t), "the loss of %s (%s has no store elsewhere)", t.Site, r.dataset.Name)
	}
}

// address returns the address of the member at the target. The sandbox has no DNS.
func (d *Database) address(ctx context.Context) (netip.AddrPort, error) {
	address, err := d.Engine.Address(d.Member)
	if err != nil {
		return netip.AddrPort{}, err
	}
	host, port, err := net.SplitHostPort(address)
	number, errPort := strconv.ParseUint(port, 10, 16)
	if err != nil || errPort != nil {
		return netip.AddrPort{}, fmt.Errorf("found %s, expected a host and a port", address)
	}
	found, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return netip.AddrPort{}, err
	}
	return netip.AddrPortFrom(found[0].Unmap(), uint16(number)), nil
}

// obstacles returns the reasons why the restores would fail or lack data. Each has the space that the earlier ones leave.
func (x *execution) obstacles() (list []string) {
	var used uint64
	for _, r := range x.restores {
		if r.choice.Behind || r.choice.Doubtful { // a pass with an earlier state would hide that the latest is lost
			list = append(list, r.dataset.Name+": "+r.choice.Warning)
		}
		if r.guest != nil {
			continue
		}
		to := r.dataset.InspectDestination(filepath.Join(Folder(x.run), r.dataset.Name))
		to.Chown, to.Free = true, to.Free-min(to.Free, used) // the sandbox has one user anyway
		used += uint64(max(0, r.choice.Size-r.choice.Holes+r.choice.Log))
		for _, o := range to.Obstacles(r.choice) {
			if o.Vital() {
				list = append(list, r.dataset.Name+": "+o.Cause())
			}
		}
	}
	return list
}

func (x *execution) sandboxConfig() sandbox.Config {
	c := sandbox.Config{Folder: Folder(x.run), Gateways: x.plan.Gateways, Hide: slices.Concat(x.cfg.Hide, besidePlaces(x.cfg.Hide), privateEntries(x.cfg.Folder))}
	c.Links, c.Hosts = map[string]string{}, map[string]netip.Addr{}
	for _, p := range x.plan.plans() {
		maps.Copy(c.Links, p.Folders)
		maps.Copy(c.Hosts, p.Names)
		for _, address := range p.Names {
			if address.Is4() && !x.plan.OnBridge(address) { // the host may have no IPv6
				c.Addresses = append(c.Addresses, address)
			}
		}
		c.Show = append(c.Show, p.Start[:min(1, len(p.Start))]...)
		for _, s := range p.Services {
			c.Addresses = append(c.Addresses, s.Local...)
			for _, t := range s.Checks {
				if t.Check.Exec != nil {
					c.Show = append(c.Show, t.Check.Exec.Argv[0])
				}
			}
		}
	}
	for _, r := range x.restores {
		if r.database != nil {
			c.Addresses = append(c.Addresses, r.address.Addr())
		}
	}
	x.connectMachines(&c)
	c.Addresses, c.Show = words.Unique(c.Addresses), words.Unique(c.Show)
	return c
}

// besidePlaces returns the former and the prepared data that real runs keep beside any of the paths.
func besidePlaces(paths []string) (list []string) {
	escape := strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`).Replace
	for _, path := range paths {
		resolved, _ := filepath.EvalSymlinks(path) // it may not exist
		for _, suffix := range []string{".before-*", ".restore-*"} {
			found, _ := filepath.Glob(escape(cmp.Or(resolved, path)) + suffix) // the pattern is valid
			list = append(list, found...)
		}
	}
	return list
}

// privateEntries returns the entries of a folder that other users can't read, except for programs.
// Secrets must have such a mode, so this finds also those that the configuration does not name.
func privateEntries(folder string) (list []string) {
	entries, _ := os.ReadDir(folder) // the sandbox can't read it then either
	for _, e := range entries {
		path := filepath.Join(folder, e.Name())
		info, err := os.Stat(path)
		if err != nil {
			continue
		}
		private := info.Mode()&0o004 == 0
		program := !info.IsDir() && info.Mode()&0o100 != 0
		if private && !program {
			list = append(list, path)
		}
	}
	return list
}
