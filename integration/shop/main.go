// Command shop runs examples/shop in the lab, with a customer who keeps ordering. It takes failures and
// commands at a prompt, and lets the judge compare the statements of Pharos with the customer's record.
// Its tests do the same with scripts. See docs/shop.md.
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/shop/judge"
)

func main() {
	lab.RunPart()
	name := flag.String("engine", postgresql.name, "the database: postgresql or mariadb")
	flag.Parse()
	i := slices.IndexFunc(engines, func(e engine) bool { return e.name == *name })
	if i < 0 {
		fmt.Fprintf(os.Stderr, "shop: -engine: found %q, expected postgresql or mariadb\n", *name)
		os.Exit(2)
	}
	t := &terminal{}
	var session sync.WaitGroup // Fatalf ends its goroutine
	session.Go(func() {
		defer t.clean()
		converse(t, engines[i])
	})
	session.Wait()
	if t.failed {
		os.Exit(1)
	}
}

// converse sets the shop up and carries out the typed steps.
func converse(t *terminal, e engine) {
	fmt.Println("Setting up examples/shop with " + e.name + ". This takes about 30 seconds.")
	n := newNight(t, e, 1, variant{size: usualSize, app: &ownShop, volatile: true})
	fmt.Printf("\n%s  %-24s %s\n\nFor example: run city-a pharos status\n\n", stepsHelp(), "quit", "repair everything, and print the verdict of the judge")
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	var printer sync.WaitGroup
	defer printer.Wait()
	defer stop()
	printer.Go(func() { n.printOrders(ctx) })
	for lines := readLines(); ; {
		select {
		case <-ctx.Done():
			return
		case line, more := <-lines:
			if !more || line == "quit" {
				fmt.Println("Repairing everything, and waiting for the end of all alarms.")
				printVerdict(n.morning())
				return
			}
			if err := n.do(line); err != nil {
				fmt.Println(err)
			}
		}
	}
}

// readLines returns the lines of the standard input that are not empty.
func readLines() <-chan string {
	lines := make(chan string)
	go func() {
		defer close(lines)
		for in := bufio.NewScanner(os.Stdin); in.Scan(); {
			if line := strings.TrimSpace(in.Text()); line != "" {
				lines <- line
			}
		}
	}()
	return lines
}

// printOrders prints a line whenever the customer's orders have other results than before, and every
// half minute.
func (w *witness) printOrders(ctx context.Context) {
	var shown judge.Order
	every(ctx, time.Second, func() {
		w.with(func(r *judge.Record) {
			last := slices.MaxFunc(r.Orders, func(a, b judge.Order) int { return a.Ended.Compare(b.Ended) })
			if time.Since(last.Ended) > time.Second {
				last = judge.Order{Ended: time.Now(), Error: "no response"}
			}
			if last.Row == shown.Row && last.File == shown.File && time.Since(shown.Ended) < 30*time.Second {
				return
			}
			failed := len(slices.DeleteFunc(slices.Clone(r.Orders), func(o judge.Order) bool { return o.Error == "" }))
			fmt.Printf("%s  customer: %s (%d of %d orders failed so far)\n", last.Ended.UTC().Format(time.TimeOnly), last.Result(), failed, len(r.Orders))
			shown = last
		})
	})
}

func printVerdict(r *judge.Record) {
	fmt.Print("\n", r.Timeline())
	violations, applied := r.Judge()
	fmt.Printf("\nChecks: %s\n", applied)
	fmt.Printf("\nThe judge found %d false statements.\n", len(violations))
	for _, v := range violations {
		fmt.Println(v)
	}
}

// terminal replaces a test for a person.
type terminal struct {
	failed   bool
	cleanups []func()
}

func (t *terminal) Helper()                         {}
func (t *terminal) Failed() bool                    { return t.failed }
func (t *terminal) Cleanup(f func())                { t.cleanups = append(t.cleanups, f) }
func (t *terminal) Logf(format string, args ...any) { fmt.Printf(format+"\n", args...) }

func (t *terminal) Errorf(format string, args ...any) {
	t.failed = true
	t.Logf(format, args...)
}

func (t *terminal) Fatalf(format string, args ...any) {
	t.Errorf(format, args...)
	runtime.Goexit()
}

func (t *terminal) clean() {
	for _, f := range slices.Backward(t.cleanups) {
		f()
	}
}
