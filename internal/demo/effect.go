package demo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	pollEvery     = 100 * time.Millisecond
	noticeWithin  = 30 * time.Second // for the nodes to notice a failure or a repair
	arriveWithin  = 15 * time.Second // for the customer and the copies to follow a move
	recoverWithin = 90 * time.Second // for the rebuilds and the copies after a repair
)

var errPending = errors.New("the customer has no confirmed order yet")

// await calls check until it returns nil. After the limit, it returns the last error.
func await(ctx context.Context, limit time.Duration, check func() error) error {
	for end := time.Now().Add(limit); ; {
		if err := check(); err == nil || time.Now().After(end) || !supervise.Sleep(ctx, 4*pollEvery) {
			return err
		}
	}
}

// faults are the failures that the demo causes at a time.
type faults struct{ broken, killed, cut []string }

func (f faults) none() bool               { return len(f.broken)+len(f.killed)+len(f.cut) == 0 }
func (f faults) alive(site string) bool   { return !slices.Contains(f.killed, site) }
func (f faults) isCut(a, b string) bool   { return slices.Contains(cutFrom(a, f.cut), b) }
func (f faults) reaches(a, b string) bool { return f.alive(b) && !f.isCut(a, b) }
func (f faults) serves(site string) bool  { return f.alive(site) && !slices.Contains(f.broken, site) }

// isolated reports whether all links of a site are cut.
func (f faults) isolated(site string) bool { return len(cutFrom(site, f.cut)) == len(sites)-1 }

// metroServes reports whether a load balancer works in the metro of a site.
func (f faults) metroServes(name string) bool {
	return slices.ContainsFunc(sites, func(s site) bool { return s.metro == sites[siteIndex(name)].metro && f.serves(s.name) })
}

// arrived returns an error until the customer and the copies have followed the last move of the shop.
func (d *Demo) arrived(ctx context.Context) error {
	answer, err := d.resolver(shopName, "").resolve(ctx)
	if err != nil {
		return err
	}
	at := lastReceipt(d.customer.record(), time.Now()).Shop
	if at == "" || sites[siteIndex(at)].address != answer {
		return errPending
	}
	return d.eachNode(ctx, func(_ faults, s api.Status) error {
		return d.copied(ctx, s.Node.Name, time.Time{}, at)
	})
}

// afterFailure waits until the cluster has reacted to a failure at a time, and describes the result.
func (d *Demo) afterFailure(ctx context.Context, at time.Time) (string, error) {
	if err := await(ctx, noticeWithin, func() error { return d.eachNode(ctx, noticed) }); err != nil {
		return "", d.gaveUp(err)
	}
	last := lastReceipt(d.customer.record(), time.Now()).Shop
	if last == "" || d.faults.Load().metroServes(last) {
		return d.story(ctx, at)
	}
	return fmt.Sprintf("The customer's orders fail. Only an operator moves the shop to another metro:\n  %s\n", d.command("status")), nil
}

// afterRepair waits until the cluster has used a repair, and describes the result.
func (d *Demo) afterRepair(ctx context.Context, at time.Time) (string, error) {
	if !d.faults.Load().none() {
		if err := await(ctx, noticeWithin, func() error { return d.eachNode(ctx, noticed) }); err != nil {
			return "", d.gaveUp(err)
		}
		return "", nil
	}
	if err := await(ctx, recoverWithin, func() error { return d.whole(ctx, at) }); err != nil {
		return "", d.gaveUp(err)
	}
	return "All sites have current copies of shopdb and of the uploads.\n" + d.photos(at), nil
}

func (d *Demo) gaveUp(err error) error {
	return fmt.Errorf("gave up waiting: %w. For the cause and the next step: %s", err, d.command("status"))
}

// eachNode returns the first error of check for the nodes that are not killed.
func (d *Demo) eachNode(ctx context.Context, check func(faults, api.Status) error) error {
	f := *d.faults.Load()
	for _, s := range sites {
		if !f.alive(s.name) {
			continue
		}
		client := api.NewSocketClient(api.SocketPath(d.nodeDir(s.node)))
		status, err := client.Status(ctx)
		client.Close()
		if err == nil {
			err = check(f, status)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", s.node, err)
		}
	}
	return nil
}

// noticed returns an error until the status of a node shows the faults, and no others.
func noticed(f faults, s api.Status) error {
	for _, pair := range s.Failovers {
		if pair.UnderWay(s.Node.Now) && !f.metroServes(sites[0].name) {
			return errors.New("it still expects an automatic failover")
		}
	}
	for _, m := range s.Decision.Members {
		if m.Reachable != f.reaches(s.Node.Site, string(m.Site)) {
			return fmt.Errorf("the state of %s has not changed", m.Node)
		}
	}
	if len(f.cut) > 0 {
		return nil // the health depends on the votes that arrive
	}
	for _, service := range s.Decision.Services {
		for _, e := range service.Endpoints {
			for _, at := range sites {
				if slices.Contains(e.Addresses, at.address.String()) && seemsUp(e, s.Decision.HasQuorum) != f.serves(at.name) {
					return fmt.Errorf("the state of the load balancer of %s has not changed", at.name)
				}
			}
		}
	}
	return nil
}

// seemsUp returns the health of an endpoint. Without a quorum, only the node's own checks change.
func seemsUp(e policy.EndpointStatus, quorum bool) bool {
	if quorum {
		return e.Health == policy.Up
	}
	return !slices.ContainsFunc(e.Targets, func(t policy.TargetStatus) bool { return t.Own == policy.Down })
}

// whole returns an error until the backup and all sites have the data of a time, and these can take over.
func (d *Demo) whole(ctx context.Context, since time.Time) error {
	if err := d.backedUp(ctx, since); err != nil {
		return err
	}
	return d.eachNode(ctx, func(f faults, s api.Status) error {
		if !s.Node.Readiness.Ready {
			return errors.New(s.Node.Readiness.Why)
		}
		if err := noticed(f, s); err != nil {
			return err
		}
		if err := replicated(s, since); err != nil {
			return err
		}
		return d.copied(ctx, s.Node.Name, since, "")
	})
}

// canMoveAgain returns an error while a run that has moved the shop still makes its copies,
// or the health checks have not yet found the replicas that it has rebuilt.
func canMoveAgain(_ faults, s api.Status) error {
	for _, run := range s.Runs {
		if run.Restored() {
			return fmt.Errorf("run %s has not ended", run.ID)
		}
	}
	return endpointsUp(s)
}

func endpointsUp(s api.Status) error {
	for _, service := range s.Decision.Services {
		for _, e := range service.Endpoints {
			if e.Health != policy.Up {
				return fmt.Errorf("%s is %s", e.Addresses[0], e.Health)
			}
		}
	}
	return nil
}

// replicated returns an error until all endpoints are up, and each database has one primary
// and replicas that can replace it.
func replicated(s api.Status, since time.Time) error {
	if len(s.Runs) > 0 {
		return fmt.Errorf("run %s has not ended", s.Runs[0].ID)
	}
	if err := endpointsUp(s); err != nil {
		return err
	}
	for _, db := range s.Databases {
		var others []string
		for _, m := range db.Members {
			if m.Role != "replica" || m.Stopped != "" || !m.CompleteTo.After(since) {
				others = append(others, m.Site)
			}
		}
		if len(others) != 1 {
			return fmt.Errorf("%s lacks a replica", db.Database)
		}
		for _, pair := range s.Failovers {
			if len(pair.Obstacles) > 0 && others[0] != "remote" {
				return fmt.Errorf("%s can't fail over", db.Database)
			}
		}
	}
	return nil
}

// copied returns an error until a node shows all copies of files as complete to a time, and to their last
// change of direction. Unless source is "", they must come from that site.
func (d *Demo) copied(ctx context.Context, node string, since time.Time, source string) error {
	client := api.NewSocketClient(api.SocketPath(d.nodeDir(node)))
	defer client.Close()
	copies, err := client.Replication(ctx)
	for _, c := range copies {
		if c.Dataset == databaseName {
			continue
		}
		if c.Direction.Since.After(since) {
			since = c.Direction.Since
		}
		complete := c.CompleteTo.After(since) && (source == "" || c.SourceSite == source)
		for _, former := range c.Awaited {
			complete = complete && former.After.After(since)
		}
		if !complete {
			return fmt.Errorf("the copy of %s at %s is not complete", c.Dataset, c.Target)
		}
	}
	return err
}
