package screens

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/situations"
)

// view has the statements of one node, and the facts at that time.
type view struct {
	site    string
	screen  string // of pharos status
	checkOK bool   // pharos status --check exits with 0

	world  world
	answer string // of this node, for the shop
	served bool   // a customer with this answer can order

	failing time.Duration // since the last order with an answer of this node succeeded
}

var (
	// The titles of cards, and the row of the shop in the table of services.
	saysUp   = regexp.MustCompile(`(?m)^\S (shop is|All \d+ services are) up\b|^  shop  .*  up$`)
	saysDown = regexp.MustCompile(`(?m)^\S (shop is|All \d+ services are) down\b|^  shop  .*  down$`)

	shopUnreachable = regexp.MustCompile(`(?m)^\S (shop is|All \d+ services are) unreachable\b`)
	// A row of the table of sites, or a sentence.
	siteUnreachable = regexp.MustCompile(`(?m)(?:^  (\S+)  .*  |(?:^\S |[.:;] |^  )(\S+(?: and \S+)?) (?:is|are) )unreachable`)
	siteDown        = regexp.MustCompile(`(?m)^\S (\S+) is down\b`)
	downFor         = regexp.MustCompile(`(?m)^\S (?:shop is|All \d+ services are) down\b.*  for (\S+)$`)
	overridden      = regexp.MustCompile(`(?m)^  shop  .*  override by `)

	sinceOfTitle = regexp.MustCompile(`  for \S+$`)
	// An empty name leaves two spaces, a space at the edge or before punctuation, or empty brackets.
	emptyName  = regexp.MustCompile(`^ | $|  | [.,:;]( |$)|\(\)|%!|<nil>`)
	suggestion = regexp.MustCompile(`(?m)^  → (?:on (\S+): )?pharos (.*)$`)
)

// cards returns the paragraphs before the first table.
func (v view) cards() []string {
	top, _, _ := strings.Cut(v.screen, "\n\nSITES\n")
	return strings.Split(top, "\n\n")
}

// falseStatements returns the statements that contradict the facts. After a change, they may do so for some seconds.
func (v view) falseStatements() (found []string) {
	if saysUp.MatchString(v.screen) && !v.served {
		found = append(found, "it says up, but the customer can't order")
	}
	if v.checkOK && !v.served {
		found = append(found, "--check says OK, but the customer can't order")
	}
	if saysDown.MatchString(v.screen) && v.served {
		found = append(found, "it says down, but the customer orders")
	}
	serving, isEndpoint := balancers[v.answer]
	if shopUnreachable.MatchString(v.screen) && isEndpoint && v.world.reaches(v.site, serving) {
		found = append(found, "it calls the shop unreachable, but has contact with "+serving)
	}
	for _, m := range siteUnreachable.FindAllStringSubmatch(v.screen, -1) {
		for site := range strings.FieldsSeq(m[1] + m[2]) {
			if slices.Contains(sites, site) && v.world.reaches(v.site, site) {
				found = append(found, fmt.Sprintf("it calls %s unreachable, but has contact with it", site))
			}
		}
	}
	for _, m := range siteDown.FindAllStringSubmatch(v.screen, -1) {
		if slices.Contains(sites, m[1]) && !v.world.killed(m[1]) {
			found = append(found, fmt.Sprintf("it calls %s down, but that site runs", m[1]))
		}
	}
	if m := downFor.FindStringSubmatch(v.screen); m != nil && !v.served {
		const rounding = 2 * time.Second
		if stated, err := time.ParseDuration(m[1]); err != nil || stated > v.failing+rounding {
			found = append(found, fmt.Sprintf("it says down for %s, but the customer ordered %s ago", m[1], v.failing.Round(time.Second)))
		}
	}
	return slices.Compact(found)
}

// brokenSentences returns the faults of the text, which no screen may have at any time.
func (v view) brokenSentences() (found []string) {
	for _, card := range v.cards() {
		found = append(found, situations.Faults(card)...)
		for line := range strings.SplitSeq(card, "\n") {
			line = strings.TrimPrefix(sinceOfTitle.ReplaceAllString(line, ""), "  ")
			if emptyName.MatchString(line) {
				found = append(found, fmt.Sprintf("it has an empty name in %q", line))
			}
		}
	}
	_, tables, _ := strings.Cut(v.screen, "\n\nSITES\n")
	for row := range strings.Lines(tables) {
		found = append(found, situations.Faults(row)...)
	}
	return found
}

// command is a command line without the word pharos, and the site of the node that gets it.
type command struct{ site, line string }

// suggestions returns the commands of the cards.
func (v view) suggestions() (all []command) {
	for _, m := range suggestion.FindAllStringSubmatch(v.screen, -1) {
		c := command{site: v.site, line: strings.TrimSuffix(m[2], " --watch")} // that would wait for the end of a run
		for site, node := range nodeAt {
			if node == m[1] {
				c.site = site
			}
		}
		all = append(all, c)
	}
	return all
}

// atRest reports whether nothing is left to do: there is no problem, and the shop is in its city unless an override says otherwise.
func (v view) atRest() bool {
	return v.checkOK && v.served && (overridden.MatchString(v.screen) || balancers[v.answer] != "remote")
}

func TestJudgeFindsFalseStatements(t *testing.T) {
	const (
		up          = "✓ All 2 services are up\n"
		down        = "✕ All 2 services are down  for 9s\n"
		unreachable = "✕ shop is unreachable  for 9s\n"
		table       = "\nSITES\n  remote  far    standby     unreachable for 5s  0 of 2 up  nothing\n"
	)
	cutOff := world{}
	cutOff.apply("isolate remote")
	for _, tc := range []struct {
		view  view
		fault string // "" if there is none
	}{
		{view{screen: up, checkOK: true, served: true}, ""},
		{view{screen: up}, "it says up"},
		{view{screen: "! a warning\n\nSITES\n  shop  www.shop.example  127.0.1.1 (city-a)  up\n"}, "it says up"},
		{view{screen: "✓ No services are configured\n", checkOK: true}, "--check says OK"},
		{view{screen: down, failing: 9 * time.Second}, ""},
		{view{screen: down, failing: 4 * time.Second}, "it says down for 9s"},
		{view{screen: "! city-b and remote are unreachable\n", world: cutOff}, "it calls city-b unreachable"},
		{view{screen: "! remote is down  for 4s\n", world: cutOff}, "it calls remote down"},
		{view{screen: "! No failover\n   is behind.\n"}, "an empty name"},
		{view{screen: down, served: true}, "it says down"},
		{view{screen: unreachable + table, answer: "127.0.3.1", served: true, world: cutOff}, ""},
		{view{screen: unreachable, answer: "127.0.2.1", world: cutOff}, "has contact with city-b"},
		{view{screen: up + table, served: true}, "it calls remote unreachable"},
		{view{screen: "! city-b is unreachable  for 4s\n", world: cutOff}, "it calls city-b unreachable"},
		{view{screen: "! No failover  for 3s\n  It is possible again when  is in sync.\n"}, "an empty name"},
		{view{screen: "! No failover\n  It waits for .\n"}, "an empty name"},
		{view{screen: "! No backup\n  dial tcp 127.0.3.20:5432: connection refused\n"}, "raw error"},
	} {
		tc.view.site = "city-a"
		found := strings.Join(append(tc.view.falseStatements(), tc.view.brokenSentences()...), "; ")
		if !strings.Contains(found, tc.fault) || tc.fault == "" && found != "" {
			t.Errorf("found %q, expected %q for\n%s", found, tc.fault, tc.view.screen)
		}
	}
}
