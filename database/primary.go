package database

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Writer is the server of a database that accepts writes.
type Writer struct {
	DSNFile string
	ID      string // differs between servers. Several DSNs can lead to the same server
}

// observation is the answer of one member to the question whether it accepts writes.
type observation struct {
	Writer
	writable bool // it does not replicate, and is neither read-only nor fenced
	// serverID and sourceID are the server_id of a MariaDB server, and that of the server from which it receives changes.
	serverID, sourceID string
	err                error
	slow               bool // the error came late, as it does from a lost site
}

// observe connects if there is no connection, and closes it after a failure.
func (s *Server) observe(ctx context.Context) observation {
	timeout, read := 2*time.Second, observePostgreSQL
	if s.session == nil {
		timeout = 5 * time.Second
	}
	if s.engine == MariaDB {
		read = observeMariaDB
	}
	start := time.Now()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var o observation
	var err error
	if s.session == nil {
		err = s.connect(ctx)
	}
	if err == nil {
		o, err = read(ctx, s.session)
	}
	if err != nil {
		s.Close()
		o = observation{err: withoutTimeout(ctx, err), slow: time.Since(start) > time.Second}
	}
	o.DSNFile = s.dsnFile
	return o
}

// onlyWriter returns the member that accepts writes. It returns an error if there is none, or if there may be another one.
func onlyWriter(all []observation) (Writer, error) {
	var writers []Writer
	var failures []string
	for _, o := range all {
		switch {
		case o.err != nil:
			failures = append(failures, o.DSNFile+": "+o.err.Error())
		case o.writable && !slices.ContainsFunc(writers, func(w Writer) bool { return w.ID == o.ID }):
			writers = append(writers, o.Writer)
		}
	}
	switch {
	case len(writers) > 1:
		return Writer{}, fmt.Errorf("the servers of %s and %s both accept writes: make the former primary read-only, or stop it", writers[0].DSNFile, writers[1].DSNFile)
	case len(writers) == 0 && len(failures) > 0:
		return Writer{}, errors.New("no reachable member accepts writes: " + strings.Join(failures, "; "))
	case len(writers) == 0:
		return Writer{}, errors.New("no member accepts writes: all are replicas, read-only or fenced")
	}
	for _, replica := range all {
		isSource := func(o observation) bool { return o.serverID == replica.sourceID }
		if len(failures) > 0 && replica.sourceID != "" && !slices.ContainsFunc(all, isSource) {
			return Writer{}, fmt.Errorf("the server of %s accepts writes, but that of %s replicates from an unreachable server: %s", writers[0].DSNFile, replica.DSNFile, strings.Join(failures, "; "))
		}
	}
	return writers[0], nil
}

// Members has a connection to each server of a database. Its methods must not be called concurrently.
type Members struct {
	all  []*member
	stop context.CancelFunc
	ctx  context.Context // of all queries, which can outlast a call of Writer
}

// member is a server with its last observation.
type member struct {
	server  *Server
	pending chan observation // gets the result of the running query; nil if there is none
	last    observation
}

// NewMembers returns the servers whose addresses and credentials are in these files. They are usable until ctx ends.
func NewMembers(ctx context.Context, engine Engine, dsnFiles []string) *Members {
	m := &Members{}
	m.ctx, m.stop = context.WithCancel(ctx)
	for _, file := range dsnFiles {
		m.all = append(m.all, &member{server: NewServer(engine, file)})
	}
	return m
}

// Writer asks all members, and returns the only one that accepts writes. It never guesses: if that is ambiguous, it returns
// an error. It waits only once for a member at a lost site, and then asks it in the background until it answers.
func (m *Members) Writer() (Writer, error) {
	for _, s := range m.all {
		if len(s.pending) > 0 {
			s.wait()
		}
		if s.pending == nil {
			result := make(chan observation, 1)
			s.pending = result
			go func() { result <- s.server.observe(m.ctx) }()
		}
	}
	var all []observation
	for _, s := range m.all {
		if !s.last.slow {
			s.wait()
		}
		all = append(all, s.last)
	}
	return onlyWriter(all)
}

func (s *member) wait() { s.last, s.pending = <-s.pending, nil }

// Close closes all connections.
func (m *Members) Close() {
	m.stop()
	for _, s := range m.all {
		if s.pending != nil {
			s.wait()
		}
		s.server.Close()
	}
}
