package drill

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/drill/sandbox"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// startLog is the file in {dir} with the output of the program start. No dataset has such a name.
const startLog = ".start.log"

func (x *execution) server(r *restore) server {
	d := r.database
	return server{
		Engine: d.Engine.Name, Dir: x.path(r.dataset.Name), Address: r.address, Name: d.Name, Query: x.plan.Queries[d.Name], Timeout: x.plan.Timeout,
		Version: r.choice.Version, Dump: r.choice.Dump,
	}
}

// start starts the databases. Then it starts the machines and the program at the same time, as a real run does.
func (x *execution) start(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, x.plan.Timeout, x.timedOut())
	defer cancel()
	var evidence []string
	for _, r := range x.restores {
		if r.database == nil {
			continue
		}
		if err := x.box.Call(ctx, callServe, x.server(r), nil); err != nil {
			return "", fmt.Errorf("%s does not start: %w", r.database.Name, err)
		}
		evidence = append(evidence, fmt.Sprintf("%s listens on %s", r.database.Name, r.address))
	}
	var machines []string
	all, ctx := supervise.WithContext(ctx)
	all.Go(func() (err error) { machines, err = x.startMachines(ctx); return err })
	if x.plan.Start != nil {
		all.Go(func() error { return x.startProgram(ctx) })
		evidence = append(evidence, x.plan.Start[0]+" has succeeded")
	} else if !x.plan.Machines {
		evidence = append(evidence, "no application is started")
	}
	if err := all.Wait(); err != nil {
		return "", err
	}
	return strings.Join(append(evidence, machines...), "; "), nil
}

func (x *execution) startProgram(ctx context.Context) error {
	fill := strings.NewReplacer("{dir}", x.box.Dir(), "{to}", string(x.plan.To)).Replace
	log := startLog
	if x.plan.Name != x.run.Plan { // a part of a group
		log = "." + x.plan.Name + startLog
	}
	err := x.box.Run(ctx, sandbox.Command{
		Argv: words.Each(x.plan.Start, fill), Env: []string{"PHAROS_DRILL=" + x.run.ID}, Dir: x.box.Dir(), Log: filepath.Join(x.box.Dir(), log),
	})
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("%s: %w: it must start its daemons in the background, and exit", x.plan.Start[0], err)
	}
	return fmt.Errorf("%s: %w", x.plan.Start[0], err)
}

// outdated returns a text for each dataset whose latest state misses its RPO.
func outdated(d *plan.DrillRecord) (list []string) {
	const slack = time.Minute // a store learns of the end of a log later, and clocks differ
	for _, data := range d.Data {
		if !d.Earlier() && data.Goal > 0 && data.Age > data.Goal+slack {
			list = append(list, fmt.Sprintf("%s in %s is %s old, but its rpo is %s", data.Dataset, data.Store, words.Duration(data.Age), words.Exact(data.Goal)))
		}
	}
	return list
}

// verify checks the age of the data, runs the queries and the checks of services and machines, and names all that fail.
func (x *execution) verify(ctx context.Context) (string, error) {
	var passed []string
	failed := outdated(x.run.Drill)
	for _, r := range x.restores {
		if r.database == nil || x.plan.Queries[r.database.Name] == "" {
			continue
		}
		if err := x.query(ctx, r); err != nil {
			failed = append(failed, fmt.Sprintf("the query of %s %v", r.database.Name, err))
		}
		passed = append(passed, fmt.Sprintf("the query of %s returned true", r.database.Name))
	}
	timeout := x.plan.Timeout
	if len(failed) > 0 {
		timeout = 0 // the result is known
	}
	services := slices.DeleteFunc(slices.Clone(x.plan.Services), func(s Service) bool { return len(s.Checks) == 0 || !x.plan.startsApplications() })
	failed = append(failed, x.awaitHealth(ctx, services, timeout)...)
	if failed = append(failed, x.verifyMachines(ctx, len(failed) == 0)...); len(failed) > 0 {
		return "", errors.New(strings.Join(failed, "; "))
	}
	if n := len(x.machines()); n > 0 {
		passed = append(passed, fmt.Sprintf("%d of %s %s ready", n, words.Count(n, "machine"), words.Plural(n, "is", "are")))
	}
	if ids := words.Each(services, func(s Service) policy.ServiceID { return s.ID }); len(ids) > 0 {
		passed = slices.Insert(passed, 0, fmt.Sprintf("%s %s healthy: %d of %[3]d checks passed", plan.NameServices(ids), words.Plural(len(ids), "is", "are"), healthyChecks))
	}
	if len(passed) == 0 {
		return "the drill has no health check and no query", nil
	}
	return strings.Join(passed, "; "), nil
}

// query returns the end of a sentence about the query of a database, unless it returns only true.
func (x *execution) query(ctx context.Context, r *restore) error {
	ctx, cancel := context.WithTimeoutCause(ctx, x.plan.Timeout, x.timedOut())
	defer cancel()
	var column []string
	if err := x.box.Call(ctx, callQuery, x.server(r), &column); err != nil {
		return fmt.Errorf("has failed: %w", err)
	}
	switch i := slices.IndexFunc(column, func(v string) bool { return v != "t" && v != "1" }); {
	case len(column) == 0:
		return errors.New("returned no row, expected true")
	case i < 0:
		return nil
	case column[i] == "f" || column[i] == "0":
		return errors.New("returned false")
	}
	return errors.New("returned a value other than true or false") // which may be personal data
}

// awaitHealth repeats the checks until all services pass in one round, or the timeout has passed. It
// returns the failures of the last round.
func (x *execution) awaitHealth(ctx context.Context, services []Service, timeout time.Duration) (failed []string) {
	if len(services) == 0 {
		return nil
	}
	request, err := newHealthRequest(services)
	for end := time.Now().Add(timeout); err == nil; {
		round, cancel := context.WithTimeoutCause(ctx, x.plan.Timeout+request.longest(), x.timedOut())
		failed = nil
		err = x.box.Call(round, callHealth, request, &failed)
		cancel()
		if err != nil {
			break
		}
		if len(failed) == 0 || time.Now().After(end) || !supervise.Sleep(ctx, checkPause) {
			return failed
		}
	}
	return []string{"the health checks can't be run: " + err.Error()}
}
