package screens

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const (
	stepsOfWalk = 25
	noticeTime  = 5 * time.Second  // the nodes have noticed a change after it, so an old screen is not taken for a true one
	settleLimit = 30 * time.Second // for the screens to agree with the facts
	restLimit   = 3 * time.Minute  // for the next step towards rest; rebuilds and copies take their time
	maxToRest   = 12               // commands
)

// TestWalk takes random steps, repairs all failures, and then follows the screens to rest.
func TestWalk(t *testing.T) {
	for name, database := range map[string]bool{"with-database": true, "without-database": false} {
		t.Run(name, func(t *testing.T) {
			tier.Soak(t, 10*time.Minute, tier.Seeded)
			w := newWalk(t, database)
			random := rand.New(rand.NewPCG(uint64(tier.Seed(t)), 0))
			for range stepsOfWalk {
				_ = w.step(w.world.randomStep(random)) // a node may reject a random order
			}
			w.comeToRest()
		})
	}
}

// knownWalks have one step in each line. Each has shown a false screen.
var knownWalks = map[string]struct {
	steps           string
	withoutDatabase bool
	answer          string // the site that serves after the steps; "": any
}{
	"serving-site-cut-off": {steps: `
city-a: switchover to-remote --reason "…"
demo isolate remote`},

	"override-to-nowhere": {steps: `
city-a: override set --service shop 192.0.2.99 --unlisted --reason "…"
city-a: override clear --service shop`},

	"override-to-a-dead-endpoint": {steps: `
demo fail city-b
demo fail remote
city-a: override set www.shop.example --site city-b --reason "…"`},

	// With the database, the uploads follow the override, and the failback is refused.
	"override-precedes-a-failback": {withoutDatabase: true, answer: "city-a", steps: `
city-a: replication run photos
city-a: switchover to-remote --reason "…"
city-a: override set www.shop.example --site city-a --reason "…"
city-a: failback to-remote --reason "…"
city-a: override clear www.shop.example`},

	"drain-outlasts-a-failover": {steps: `
city-a: drain site/city-b --reason "…"
demo kill city-a city-b
remote: failover to-remote --reason "…"`},
}

func TestKnownWalks(t *testing.T) {
	for name, known := range knownWalks {
		t.Run(name, func(t *testing.T) {
			tier.Soak(t, 3*time.Minute)
			w := newWalk(t, !known.withoutDatabase)
			for step := range strings.SplitSeq(strings.TrimSpace(known.steps), "\n") {
				if err := w.step(step); err != nil {
					t.Errorf("%s: %v", step, err)
				}
			}
			if found := balancers[w.view("remote").answer]; known.answer != "" && found != known.answer {
				t.Errorf("found the answer %q, expected %s", found, known.answer)
			}
			w.comeToRest()
		})
	}
}

// walk is a demo in a network namespace of its own, with the failures that it has now.
type walk struct {
	t        *testing.T
	host     *host.Host
	dir      string
	world    world
	steps    []string
	served   map[string]time.Time // the last order that succeeded with the answer of each site
	reported map[string]bool      // each violation fails the test once, and no later step waits for its end
}

func newWalk(t *testing.T, database bool) *walk {
	t.Helper()
	t.Parallel()
	h, err := host.New(t.Name())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = h.Close() })
	demo := testkit.StartDemo(t, h, testkit.Program(t), fmt.Sprint("--no-database=", !database))
	w := &walk{t: t, host: h, dir: demo.Dir, world: world{}, served: map[string]time.Time{}, reported: map[string]bool{}}
	if database {
		if _, err := w.shell("pharos demo orders"); err != nil { // it waits until the demo is ready
			t.Fatal(err)
		}
	}
	testkit.Eventually(t, func() error { return restless(w.views()) })
	return w
}

// shell runs a line in a terminal of the demo, and returns its output.
func (w *walk) shell(line string) (string, error) {
	ctx, cancel := context.WithTimeout(w.t.Context(), testkit.Timeout)
	defer cancel()
	return w.host.Run(ctx, "sh", "-c", fmt.Sprintf(`pharos() { %s "$@" --data-dir %s; }; %s`, testkit.Program(w.t), w.dir, line))
}

// give runs a command, and answers its questions truthfully. It returns an error if the node has rejected the command.
func (w *walk) give(c command) error {
	answer := map[bool]string{true: "yes", false: "no"}[w.world.confirms(c.site)]
	_, err := w.shell(fmt.Sprintf("yes %s | pharos %s --node %s", answer, strings.ReplaceAll(c.line, "…", "a walk"), nodeAt[c.site]))
	if exitCode(err) == partiallyApplied {
		return nil
	}
	return err
}

// Exit codes of pharos.
const failed, usageError, partiallyApplied = 1, 2, 3

// exitCode returns the exit code of a program that has failed with an error, or else 0.
func exitCode(err error) int {
	if exit := new(exec.ExitError); errors.As(err, &exit) {
		return exit.ExitCode()
	}
	return 0
}

// step takes a step, and judges the screens. It returns an error only if a node rejects a command of the second form.
// A step has one of these forms:
//
//	demo kill city-a                 a failure or a repair
//	city-b: undrain site/city-a      a command on the node of a site
//	city-b: follow                   the first suggestion of that node that changes something
func (w *walk) step(text string) (err error) {
	site, line, _ := strings.Cut(text, ": ")
	switch {
	case strings.HasPrefix(text, "demo "):
		w.world.apply(strings.TrimPrefix(text, "demo "))
		// It also fails if the customer's orders still fail, which many steps cause.
		if out, err := w.shell("pharos " + text); err != nil && !strings.Contains(out, "gave up waiting") {
			w.t.Fatal(err)
		}
	case line == "follow":
		text = w.follow(w.view(site))
	default:
		err = w.give(command{site, line})
		if exitCode(err) == usageError {
			w.t.Fatal(err)
		}
	}
	w.steps = append(w.steps, text)
	w.t.Logf("step %d: %s (accepted: %t)", len(w.steps), text, err == nil)
	w.judge()
	return err
}

// follow gives the first suggestion of a screen that changes something, and returns it as a step.
func (w *walk) follow(v view) string {
	next := changes(v.suggestions())
	if len(next) == 0 {
		return v.site + ": follow"
	}
	c := next[0]
	// A command also fails if the operator has to answer no.
	if err := w.give(c); err != nil && w.world.confirms(c.site) {
		w.report(v, fmt.Sprintf("its suggestion fails: pharos %s\n%v", c.line, err))
	}
	return c.site + ": " + c.line
}

// view returns the statements of the node of a site, and tries to order with its answer.
func (w *walk) view(site string) view {
	v := view{site: site, world: w.world}
	status := "pharos status --node " + nodeAt[site]
	testkit.Eventually(w.t, func() (err error) { // a revived node may still be starting
		v.screen, err = w.shell(status)
		return err
	})
	_, err := w.shell(status + " --check")
	v.checkOK = err == nil
	answer, _ := w.shell("dig +short -p 5300 www.shop.example @" + nameAt[site]) // without an answer, the order fails
	v.answer = strings.TrimSpace(answer)
	_, err = w.shell(fmt.Sprintf("curl -fsS -m 3 -d 'id=%d&item=Boots' 'http://%s:18080/orders'", time.Now().UnixNano(), v.answer))
	v.served = err == nil
	if v.served {
		w.served[site] = time.Now()
	}
	v.failing = time.Since(w.served[site])
	return v
}

// views returns the view of each node that runs.
func (w *walk) views() (all []view) {
	for _, site := range w.world.running() {
		all = append(all, w.view(site))
	}
	return all
}

// judge reports the violations that stay on a screen for longer than settleLimit, and all broken sentences.
func (w *walk) judge() {
	type finding struct {
		view view
		text string
	}
	var lasting []finding
	noticed := time.Now().Add(noticeTime)
	_ = testkit.Poll{For: settleLimit, Every: time.Second}.Until(func() error {
		lasting = nil
		for _, v := range w.views() {
			for _, text := range v.brokenSentences() {
				w.report(v, text)
			}
			for _, text := range append(v.falseStatements(), w.rejected(v.suggestions())...) {
				if !w.reported[kindOf(v, text)] {
					lasting = append(lasting, finding{v, text})
				}
			}
		}
		if len(lasting) > 0 || time.Now().Before(noticed) {
			return errors.New("the screens have not settled")
		}
		return nil
	})
	for _, f := range lasting {
		w.report(f.view, f.text)
	}
}

// report fails the test, unless the same card has had this violation before.
func (w *walk) report(v view, violation string) {
	if kind := kindOf(v, violation); !w.reported[kind] {
		w.reported[kind] = true
		w.t.Errorf("%s: %s\n%s\nafter these steps:\n  %s", nodeAt[v.site], violation, v.screen, strings.Join(w.steps, "\n  "))
	}
}

var number = regexp.MustCompile(`\d[\d.:a-zµ]*`)

// kindOf returns the first lines of a screen and of a violation, without times.
func kindOf(v view, violation string) string {
	title, _, _ := strings.Cut(v.screen, "\n")
	violation, _, _ = strings.Cut(violation, "\n")
	return number.ReplaceAllString(title+violation, "N")
}

// onlyReads matches the commands that change nothing.
var onlyReads = regexp.MustCompile(`^(\S+ )?(status|list|report|explain|doctor|links|check)\b|^databases( shopdb)?$| --dry-run`)

// changes returns the commands that change something.
func changes(all []command) []command {
	return slices.DeleteFunc(all, func(c command) bool { return onlyReads.MatchString(c.line) })
}

// rejected tries each command, if possible without an effect. It returns a violation for each that fails.
func (w *walk) rejected(suggestions []command) (found []string) {
	for _, c := range suggestions {
		tried := c
		if !onlyReads.MatchString(c.line) {
			tried.line += " --dry-run"
		}
		err := w.give(tried)
		switch {
		case err == nil:
		case strings.Contains(err.Error(), "unknown flag: --dry-run"): // it is tried only if the walk follows it
		case strings.Contains(c.line, "--dry-run") && exitCode(err) == failed: // the screen suggests it to show the obstacles
		default:
			found = append(found, fmt.Sprintf("its suggestion fails: pharos %s\n%v", c.line, err))
		}
	}
	return found
}

// restless returns an error with the first screen that is not at rest.
func restless(views []view) error {
	for _, v := range views {
		if !v.atRest() {
			return fmt.Errorf("%s is not at rest; its answer is %s, and the customer orders: %t\n%s", nodeAt[v.site], v.answer, v.served, v.screen)
		}
	}
	return nil
}

// comeToRest repairs all failures, and then gives only the commands that the screens suggest.
func (w *walk) comeToRest() {
	for _, repair := range w.world.repairs() {
		_ = w.step("demo " + repair)
	}
	for range maxToRest {
		var advising string // the site whose screen has a next step
		err := testkit.Poll{For: restLimit, Every: time.Second}.Until(func() error {
			views := w.views()
			for _, v := range views {
				if len(changes(v.suggestions())) > 0 {
					advising = v.site
					return nil
				}
			}
			return restless(views)
		})
		if err != nil {
			w.t.Fatalf("no screen has a next step: %v\nafter these steps:\n  %s", err, strings.Join(w.steps, "\n  "))
		}
		if advising == "" {
			return
		}
		_ = w.step(advising + ": follow")
	}
	if err := restless(w.views()); err != nil {
		w.t.Errorf("%d suggestions did not lead to rest: %v", maxToRest, err)
	}
}
