package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/shop/judge"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
)

// withRestores is the line of a script that selects the variant "Restores instead of copies" of the README.
const withRestores = "with-restores"

// restoreSteps are the steps that need this variant.
var restoreSteps = []step{
	{withRestores, "", "the shop of this night has plans that restore", harmless, func(n *night, _ []string) error {
		return testkit.True("a shop that was set up with restores", func() bool { return n.restores })()
	}},
	{"ballast", "SITE", "add data to both the files and the database there, and back them up", changes, atSite((*night).addBallast)},
	{"intact", "SITE", "the ballast and the files of all orders there have the right content", harmless, atSite((*night).checkIntact)},
	{"destroy", "SITE...", "the sites lose power, their files, their database and all that their nodes have stored", disturbs, atSites((*night).destroy)},
	{"overwrite", "SITE", "overwrite all files there", disturbs, atSite(func(n *night, s *site) error {
		_, err := run(s.edge, `find `+n.app.uploads+` -type f -exec shred -n 1 -x {} +`)
		return err
	})},
	{"new-replica", "SITE", "set up its database again, as a replica of city-a", changes, atSite((*night).newReplica)},
	{"finish", "SITE", "let the operator work until the last run is done, as the node there shows it", harmless, atSite((*night).finishRun)},
	{"interrupt", "NODE", "repair city-a, and kill the node in each step", disturbs, func(n *night, args []string) error {
		return n.interrupt(args[0])
	}},
}

// installRestorers starts the nodes on the database hosts, and prepares the edge hosts of their sites.
func (d *deployment) installRestorers() error {
	sites := []*site{d.sites[0], d.sites[len(d.sites)-1]}
	file := filepath.Join(d.lab.Dir(), "examples/shop/restores.yaml")
	config, err := os.ReadFile(file)
	printed := make([]string, len(sites))
	disk := newDisk(nodeDisk, false)
	if d.volatile { // a mount inside the disk of the database would keep loseUnsynced from unmounting that
		disk = ""
	}
	err = errors.Join(err, d.forSites(sites, func(s *site) (err error) {
		s.restorer = s.database.Name() + "1"
		// There is no service manager that could start the server as root.
		printed[slices.Index(sites, s)], err = run(s.database, d.installPharos(disk)+`mount --bind /usr/local/bin/systemctl /usr/bin/systemctl
			touch /var/log/mariadb.log; chmod 666 /var/log/mariadb.log
			`+d.script(s, "restoring host"))
		return errors.Join(err, d.step(s.edge, s, "restoring edge"))
	}))
	for i, s := range sites {
		config = withKey(config, s.restorer, printed[i])
	}
	if err = errors.Join(err, os.WriteFile(file, config, 0o644)); err != nil {
		return err
	}
	return d.forSites(sites, func(s *site) error {
		host := *s
		host.node = s.restorer
		return d.step(s.database, &host, "restoring node")
	})
}

func (n *night) addBallast(s *site) error {
	size := fmt.Sprintf("MIB=%d\n", n.mib)
	_, files := run(s.edge, size+`install -d -o shop -m 750 `+n.app.uploads+`/ballast; cd `+n.app.uploads+`/ballast
		head -c ${MIB}M /dev/urandom | setpriv --reuid shop --regid shop --clear-groups split -b 1M -a 4`)
	_, rows := run(s.database, size+n.engine.ballast)
	_, err := run(s.edge, "pharos replication run uploads-backup; pharos replication run shopdb")
	weight, weighed := n.weigh(s)
	n.weight = weight
	return errors.Join(files, rows, err, weighed)
}

// weigh returns the checksums of the ballast at a site. That of the files covers their owners, modes and times.
func (d *deployment) weigh(s *site) (string, error) {
	files, err := run(s.edge, `cd `+d.app.uploads+`; { stat -c '%U %G %a' .; stat -c '%n %U %G %a %Y' ballast/*; cat ballast/*; } | cksum`)
	rows, failed := run(s.database, d.engine.weigh)
	return files + rows, errors.Join(err, failed)
}

func (n *night) checkIntact(s *site) error {
	if weight, err := n.weigh(s); err != nil || weight != n.weight {
		return errors.Join(fmt.Errorf("found the checksums %q, expected %q", weight, n.weight), err)
	}
	all, err := n.app.listFiles(s.edge.Path(n.app.uploads))
	right, failed := n.app.readFiles(s.edge.Path(n.app.uploads)) // it may have newer files too
	slices.Sort(right)
	if wrong := slices.DeleteFunc(all, func(id int) bool { _, found := slices.BinarySearch(right, id); return found }); len(wrong) > 0 {
		return fmt.Errorf("the files of the orders %v have a wrong content", wrong)
	}
	return errors.Join(err, failed)
}

// destroy leaves the hosts as a new installation with the former configuration and keys would.
func (n *night) destroy(sites []*site) error {
	const forget = "if [ -d /var/lib/pharos ]; then find /var/lib/pharos* -mindepth 1 -maxdepth 1 ! -name node.key ! -name .ssh -exec rm -r {} +; fi\n"
	return errors.Join(n.faults.powerOff(sites), n.forSites(sites, func(s *site) error {
		_, edge := run(s.edge, forget+"find "+n.app.uploads+" -mindepth 1 -delete")
		_, database := run(s.database, forget+"rm -rf "+n.engine.data+" /var/lib/mysql/")
		return errors.Join(edge, database)
	}))
}

func (n *night) newReplica(s *site) error {
	if n.engine.name == postgresql.name {
		return n.step(s.database, s, "postgresql replica")
	}
	_, err := run(s.database, "rebuild-mariadb 10.1.0.20:3306")
	return err
}

// lastRun returns the newest run that the node of a site shows.
func lastRun(s *site) (plan.Run, error) {
	ctx, cancel := context.WithTimeout(context.Background(), watchTimeout)
	defer cancel()
	client := api.NewSocketClient(s.socket())
	defer client.Close()
	plans, err := client.Plans(ctx)
	if err != nil || len(plans.Runs) == 0 {
		return plan.Run{}, err
	}
	return slices.MaxFunc(plans.Runs, func(a, b plan.Run) int { return a.Started.Compare(b.Started) }), nil
}

// finishRun also ends the mistakes that the run has repaired.
func (n *night) finishRun(s *site) error {
	return n.operate(testkit.Timeout, func() error {
		r, err := lastRun(s)
		if err != nil || r.State != plan.Done {
			err = errors.Join(err, fmt.Errorf("%s is %s in step %s: %s", r.ID, r.State, r.Step, r.Problem))
			if r.State.Final() {
				return testkit.Final(err)
			}
			return err
		}
		n.with(func(record *judge.Record) {
			for i, m := range record.Mistakes {
				if m.To.After(r.Ended) {
					record.Mistakes[i].To = r.Ended
				}
			}
		})
		return nil
	})
}

// interrupt repairs city-a in each round. It kills a node there in each step that it sees, and starts it again. Later
// rounds kill later in the step. The data that the run has replaced must be the former data.
func (n *night) interrupt(node string) error {
	s := n.sites[0]
	victim, known := map[string]*lab.Machine{s.node: s.edge, s.restorer: s.database}[node]
	if !known {
		return fmt.Errorf("found %q, expected %s or %s", node, s.node, s.restorer)
	}
	for round := range n.rounds {
		hosts := map[string]*lab.Machine{"uploads-backup": s.edge, "shopdb": s.database}
		before := map[string]uint64{"uploads-backup": inode(s.edge, n.app.uploads), "shopdb": inode(s.database, n.engine.data)}
		r, err := n.killInEachStep(s, victim, time.Duration(round)*400*time.Millisecond)
		if err != nil {
			return err
		}
		for _, restored := range r.Restores {
			if inode(hosts[restored.Dataset], restored.Former) != before[restored.Dataset] {
				return fmt.Errorf("%s: %q is not the former data of %s", r.ID, restored.Former, restored.Dataset)
			}
		}
		n.awaitOrder(s.name)
		if err := errors.Join(n.checkIntact(s), n.operate(testkit.Timeout, n.ready)); err != nil {
			return err
		}
	}
	return nil
}

// killInEachStep starts a repair, and returns it when it is done. The steps start and redirect are mostly too short to be seen.
func (n *night) killInEachStep(s *site, victim *lab.Machine, delay time.Duration) (r plan.Run, err error) {
	var began, killed time.Time
	var hit []plan.Step
	start := func(command string) { _ = n.tryCommand([]string{s.name, command}) }
	err = testkit.Poll{For: 2 * testkit.Timeout, Every: 10 * time.Millisecond}.Until(func() (err error) {
		if began.IsZero() {
			began = time.Now()
			start("pharos failover repair --reason INC-14")
		}
		r, err = lastRun(s)
		switch {
		case err != nil || r.Started.Before(began):
			return errors.Join(errors.New("found no new run"), err)
		case r.State == plan.Rejected && !killed.IsZero(): // its check has found the node unreachable
			began, killed = time.Time{}, time.Time{}
			n.wait(10 * time.Second)
		case r.State == plan.Done:
			return nil
		case r.State.Final(), r.State == plan.Paused && r.Question == nil:
			return testkit.Final(fmt.Errorf("%s is %s after kills in %v: %s", r.ID, r.State, hit, r.Problem))
		case !slices.Contains(hit, r.Step):
			time.Sleep(delay)
			hit, killed = append(hit, r.Step), time.Now()
			if err := n.killNode(victim, r.Step); err != nil {
				return testkit.Final(err)
			}
		case r.Question != nil && victim == s.edge && !killed.IsZero(): // the command was killed with the node
			killed = time.Time{}
			start("pharos plan resume " + r.ID)
		}
		return fmt.Errorf("%s is %s in step %s: %s", r.ID, r.State, r.Step, r.Problem)
	})
	return r, err
}

func (n *night) killNode(m *lab.Machine, in plan.Step) error {
	text := fmt.Sprintf("kill the node of %s in step %s", m.Name(), in)
	n.with(func(r *judge.Record) { r.Steps = append(r.Steps, judge.Step{At: time.Now(), Text: text, Fault: true}) })
	err := m.Signal("pharos", syscall.SIGKILL)
	_, failed := run(m, "systemctl start pharos; if [ -e /etc/default/pharos-replicate ]; then systemctl start pharos-replicate; fi")
	return errors.Join(err, failed)
}

// inode identifies a directory, also after it was renamed. It returns 0 if there is none.
func inode(m *lab.Machine, path string) uint64 {
	var info syscall.Stat_t
	if path == "" || syscall.Stat(m.Path(path), &info) != nil {
		return 0
	}
	return info.Ino
}
