//go:build !race

package failover

import (
	"context"
	"errors"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
)

// This file has the servers and the voters of the model, as the real steps see them.

var modelSites = [2]policy.SiteID{"a", "b"}

func modelIndex(site policy.SiteID) uint8 {
	if site == modelSites[1] {
		return 1
	}
	return 0
}

type modelServer struct {
	replica   bool
	closed    bool // accepts no writes
	waits     bool // commits wait for the other server
	waitsFile bool // the setting on disk; PostgreSQL can load it at any time
	promoting bool // PostgreSQL: a promotion was requested and can happen at any time
	lags      bool // lacks log of the other server
	lacks     bool // lacks an acknowledged row; owners can't see this
}

// age stands for a token, a start time or a position. Only its relation to the present value matters,
// which keeps the number of states finite.
type age uint8

const (
	absent age = iota
	outdated
	present
)

func (a *age) outdate() { *a = min(*a, outdated) }

// modelStart is a start time of each server. At most one is not absent.
type modelStart [2]age

var startTexts = map[modelStart]string{
	{outdated, absent}: "a before", {present, absent}: "a now", {absent, outdated}: "b before", {absent, present}: "b now",
}

func (s modelStart) text() string {
	if s == (modelStart{}) {
		return ""
	}
	return startTexts[s]
}

func parseStart(text string) (s modelStart) {
	if text != "" {
		x := modelIndex(policy.SiteID(text[:1]))
		s[x] = outdated
		if text[2:] == "now" {
			s[x] = present
		}
	}
	return s
}

func currentStart(x uint8) (s modelStart) {
	s[x] = present
	return s
}

type modelRegister struct {
	state   register.State
	site    uint8
	started modelStart
	pending bool
}

func (r modelRegister) real() register.Register {
	return register.Register{State: r.state, Site: modelSites[r.site], Token: register.Token{Index: uint64(present)}, Started: r.started.text(), Pending: r.pending}
}

// modelFindings is a short form of findings.
type modelFindings struct {
	promotes, closed, alone, writable bool
	started                           modelStart
	token, position                   age
}

func (f modelFindings) real() findings {
	r := findings{
		promotes: f.promotes, closed: f.closed, alone: f.alone, writable: f.writable,
		started: f.started.text(), token: register.Token{Index: uint64(f.token)},
	}
	if f.position != absent {
		r.position = modelPositions[f.position]
	}
	return r
}

var modelPositions = [...]database.Position{outdated: database.WAL{LSN: uint64(outdated)}, present: database.WAL{LSN: uint64(present)}}

func shorten(f findings) modelFindings {
	short := modelFindings{promotes: f.promotes, closed: f.closed, alone: f.alone, writable: f.writable, started: parseStart(f.started), token: age(f.token.Index)}
	if f.position != nil {
		short.position = age(f.position.(database.WAL).LSN)
	}
	if short.real() != f {
		panic("the model lacks a field of findings")
	}
	return short
}

type modelOwner struct {
	procedure    uint8 // 0 if the owner is idle
	server, step uint8
	locks, lost  [2]bool // sessions that have the lock; that have ended
	findings     modelFindings
}

type world struct {
	servers  [2]modelServer
	register modelRegister
	owners   [2]modelOwner
	quiet    bool  // the pair was last in sync before the time for which an operator's failover waits
	decided  uint8 // 1 + the server that an operator has promoted, until the register changes
}

// apply changes the register with the rules of the program.
func (m *model) apply(w *world, c register.Change) error {
	before := w.register.real()
	if m.mutateChange != nil {
		m.mutateChange(&before, &c)
	}
	r, err := before.Apply(c, register.Token{Index: uint64(present) + 1})
	if err == nil && r.Token != before.Token {
		w.setRegister(modelRegister{r.State, modelIndex(r.Site), parseStart(r.Started), r.Pending})
	}
	return err
}

func (w *world) setRegister(r modelRegister) {
	w.register, w.decided = r, 0
	for i := range w.owners {
		w.owners[i].findings.token.outdate()
	}
}

// turn is the world during one step of one owner. It implements Registers.
type turn struct {
	*model
	world
	owner    int
	requests int
	sessions [2]modelSession
	task     task
}

var errSessionLost = errors.New("the session has ended")

// Get is never behind. An earlier value has an earlier token, with which no change succeeds.
func (t *turn) Get(string) register.Register { return t.register.real() }

func (t *turn) Commit(_ context.Context, c register.Change) (register.Register, error) {
	t.requests++
	err := t.apply(&t.world, c)
	return t.register.real(), err
}

// modelSession implements server. A request that takes time returns errNotYet after its first effect.
type modelSession struct {
	*turn
	x uint8
}

// request returns the server, or an error if the session has ended.
func (s *modelSession) request(changes bool) (*modelServer, error) {
	s.requests++
	o := &s.owners[s.owner]
	switch {
	case s.without == ruleSession:
	case o.lost[s.x]:
		return &modelServer{}, errSessionLost
	case changes && !o.locks[s.x]:
		panic("a change without the lock")
	}
	return &s.servers[s.x], nil
}

func (s *modelSession) Address() string { return string(modelSites[s.x]) }

// Lock always succeeds, because the session of the other owner can end just before.
func (s *modelSession) Lock(context.Context) error {
	_, err := s.request(false)
	if err == nil {
		s.endSession(s.x)
		s.owners[s.owner].locks[s.x] = true
	}
	return err
}

// endSession ends the session that has the lock of a server.
func (w *world) endSession(x uint8) {
	for i := range w.owners {
		if o := &w.owners[i]; o.locks[x] {
			o.locks[x], o.lost[x] = false, true
		}
	}
}

func (s *modelSession) EndHolder(context.Context) error { panic("Lock never fails") }

// InspectRole reports a connection even if there is none, and never the primary that a replica follows.
// So no procedure ends early.
func (s *modelSession) InspectRole(context.Context) (database.Condition, error) {
	me, err := s.request(false)
	var c database.Condition
	c.Role, c.Written, c.Received = database.Primary, modelPositions[present], modelPositions[present]
	if me.replica {
		c.Role = database.Replica
	}
	if me.lags {
		c.Received = modelPositions[outdated]
	}
	if me.waits {
		c.Required = 1
	}
	c.ReadOnly = me.closed || me.replica
	c.Writable = !c.ReadOnly
	return c, err
}

func (s *modelSession) started() string {
	if !s.mariadb {
		return ""
	}
	return currentStart(s.x).text()
}

func (s *modelSession) Pair(context.Context) (database.PairState, error) {
	me, err := s.request(false)
	return database.PairState{Waits: me.waits, Started: s.started()}, err
}

func (s *modelSession) PromoteWaiting(context.Context) error {
	me, err := s.request(true)
	switch {
	case err != nil, !me.replica:
	case s.mariadb:
		me.replica, me.waits = false, true
	default:
		me.promoting, err = true, errNotYet
	}
	return err
}

// setWaits changes the setting. PostgreSQL applies it later.
func (s *modelSession) setWaits(me *modelServer, waits bool) {
	if s.mariadb {
		me.waits = waits
	} else {
		me.waitsFile = waits
	}
}

func (s *modelSession) StopWaiting(context.Context) error {
	me, err := s.request(true)
	s.setWaits(me, false)
	return err
}

func (s *modelSession) WaitFor(context.Context, database.State) error {
	me, err := s.request(true)
	if err != nil || me.waits && s.without == ruleWritten {
		return err
	}
	s.setWaits(me, true)
	if !me.waits && s.without != ruleProven {
		return errNotYet
	}
	return nil
}

func (s *modelSession) PrepareReplica(context.Context, string) (string, error) {
	me, err := s.request(true)
	if err == nil && !s.mariadb {
		me.waitsFile = true
		if !me.waits {
			err = errNotYet
		}
	}
	return s.started(), err
}

func (s *modelSession) Open(context.Context) error {
	me, err := s.request(true)
	me.closed = me.closed && me.replica
	return err
}

func (s *modelSession) Fence(context.Context) (int, error) {
	me, err := s.request(true)
	me.closed = true
	return 0, err
}

// Follow replaces all data, like a rebuild. A rebuild program that starts after the session has ended is
// not part of the model.
func (s *modelSession) Follow(context.Context, string) error {
	me, err := s.request(true)
	*me = modelServer{replica: true, closed: s.mariadb, lags: true, lacks: true}
	return err
}
