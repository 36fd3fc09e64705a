package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/zones/rollover"
)

// zoneKeys prints the DNSSEC lines of 'zone status'.
func (p *page) zoneKeys(s api.ZoneStatus) {
	keys := s.DNSSEC
	facts := []string{"not signed"}
	if len(keys.Keys) > 0 {
		facts[0] = fmt.Sprint("key ", keys.Keys[0])
	}
	facts = append(facts, map[rollover.Parent]string{
		rollover.ParentUnknown:  "DS at the parent is unknown",
		rollover.ParentNoDS:     "no DS at the parent",
		rollover.ParentMatches:  "DS at the parent matches",
		rollover.ParentMismatch: "wrong DS at the parent",
	}[keys.Parent])
	if !s.SignedUntil.IsZero() {
		facts = append(facts, "signatures valid until "+s.SignedUntil.UTC().Format("2 January"))
	}
	if line := strings.Join(facts, ", "); keys.Parent == rollover.ParentMismatch {
		p.linef("DNSSEC  %s", p.paint(red, line))
	} else {
		p.linef("DNSSEC  %s", line)
	}
	if len(keys.Keys) > 1 {
		others := words.Each(keys.Keys[1:], func(tag uint16) string { return fmt.Sprint("key ", tag) })
		p.linef("        also published: %s; the list changed %s ago", words.And(others), words.Age(s.Now.Sub(keys.Changed)))
	}
	if keys.Error != "" {
		p.linef("        %s", p.paint(yellow, "the parent can't be asked now: "+words.OneLine(keys.Error)))
	}
	if keys.Next.Action == rollover.SetDS || keys.Parent == rollover.ParentUnknown {
		p.verbatimf("%s", keys.DS)
	}
}

// keyAdvice returns the next step for the keys of a zone; "" if there is none.
func keyAdvice(s *rollover.Status) string {
	var step string
	switch next := s.Next; {
	case s.Parent == rollover.ParentMismatch && next.Action == rollover.SetDS:
		step = "list the key of the parent's DS record in dnssec.keys, or replace that record with the record above"
	case next.Action == rollover.SetDS:
		step = "make the record above the only DS record at the parent"
	case next.Action == rollover.RemoveDS:
		step = "restore dnssec in the configuration, or remove the DS record at the parent"
	case next.Action == rollover.AwaitServers:
		step = "take no further step with the keys until all servers have the last one" + words.Prefix("; it is missing or unconfirmed at ", words.And(s.Lagging))
	case next.Action == rollover.MoveToFront:
		step = fmt.Sprintf("move key %d to the front of dnssec.keys on all nodes", next.Key)
	case next.Action == rollover.RemoveKey:
		step = fmt.Sprintf("remove key %d from dnssec.keys on all nodes", next.Key)
	}
	if from := s.Next.From; !from.IsZero() {
		step += ", after " + from.UTC().Format(time.DateTime) + " UTC"
	}
	return step
}
