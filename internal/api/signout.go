package api

import (
	"crypto/hmac"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"
)

// maxSignOuts limits the ended sessions that are kept for a token.
const maxSignOuts = 32

// endedSessions has the starts of the latest sessions that were signed out, for each token. If the list of a token is full,
// all earlier sessions count as ended too. Nothing is deleted by age, so neither more sign-outs nor a wrong clock bring
// a session back.
type endedSessions struct {
	mu      sync.Mutex
	byToken map[string][]int64 // by token.id, ascending
	save    func([]byte)       // nil if they are not saved
}

// id identifies a token without revealing it. A new token with the same name has another id.
func (t token) id() string { return t.sign("id") }

func (e *endedSessions) of(t token) []int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.byToken[t.id()]
}

func (e *endedSessions) has(s session) bool {
	list := e.of(s.token)
	return slices.Contains(list, s.started) || len(list) == maxSignOuts && s.started < list[0]
}

// add ends sessions of a token, and reports whether any of them had not ended before.
func (e *endedSessions) add(t token, started ...int64) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	id := t.id()
	list := slices.Concat(e.byToken[id], started)
	slices.Sort(list)
	list = slices.Compact(list)
	list = list[max(0, len(list)-maxSignOuts):]
	if slices.Equal(list, e.byToken[id]) {
		return false
	}
	if e.byToken == nil {
		e.byToken = map[string][]int64{}
	}
	e.byToken[id] = list
	if e.save != nil {
		all, _ := json.Marshal(e.byToken) // never fails for this type
		e.save(all)
	}
	return true
}

// KeepSignOuts passes all ended sessions to save after each change. saved are those of the last process, nil if there was
// none. It must be called before Run.
func (s *Server) KeepSignOuts(saved []byte, save func([]byte)) {
	s.ended.save = save
	if err := json.Unmarshal(saved, &s.ended.byToken); err != nil && len(saved) > 0 {
		s.log.Warn("the list of ended dashboard sessions is damaged: replace the token of a stolen session", "error", err)
	}
}

// SignOuts tells other nodes the ended sessions of a token.
type SignOuts struct {
	Token   string  `json:"token"` // its name
	Started []int64 `json:"started"`
	MAC     string  `json:"mac"` // a node without the token can't end its sessions
}

func (t token) signOuts(started []int64) SignOuts {
	return SignOuts{Token: t.name, Started: started, MAC: t.sign(fmt.Sprint("ended ", started))}
}

// SignOuts returns the ended sessions that would otherwise still be valid.
func (s *Server) SignOuts(now time.Time) []SignOuts {
	var all []SignOuts
	for _, t := range s.credentials.Load().tokens {
		list := s.ended.of(t)
		if i := slices.IndexFunc(list, func(started int64) bool { return session{t, started}.current(now) }); i >= 0 {
			all = append(all, t.signOuts(list[i:]))
		}
	}
	return all
}

// AddSignOuts ends the sessions that another node has ended.
func (s *Server) AddSignOuts(all []SignOuts) {
	a := s.credentials.Load()
	for _, found := range all {
		if t, ok := a.tokenNamed(found.Token); ok && hmac.Equal([]byte(found.MAC), []byte(t.signOuts(found.Started).MAC)) {
			s.ended.add(t, found.Started...)
		}
	}
}
