package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/demo"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// The exit codes.
const (
	exitDone    = 0
	exitFailed  = 1 // or rejected
	exitUsage   = 2
	exitPartial = 3
)

// usageError is an error in the command line itself. No request was sent.
type usageError struct{ text string }

func (e *usageError) Error() string { return e.text }

func usagef(format string, args ...any) error { return &usageError{fmt.Sprintf(format, args...)} }

// partialError reports a change that was only partially applied. The result has been printed.
type partialError struct{ text string }

func (e *partialError) Error() string { return e.text }

func isPartial(err error) bool { return errors.As(err, new(*partialError)) }

// printedError is a failure whose details have been printed.
type printedError struct{ code int } // the exit code

func (printedError) Error() string { return "" }

// commandError wraps an error that the RunE of a command returned. All other errors come from
// cobra's parser and are usage errors.
type commandError struct{ err error }

func (e *commandError) Error() string { return e.err.Error() }
func (e *commandError) Unwrap() error { return e.err }

func wrapRunErrors(cmd *cobra.Command) {
	if run := cmd.RunE; run != nil {
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			if err := run(cmd, args); err != nil {
				return &commandError{err}
			}
			return nil
		}
	}
	for _, c := range cmd.Commands() {
		wrapRunErrors(c)
	}
}

// reportError prints err with the next step and returns the exit code.
func (a *app) reportError(cmd *cobra.Command, err error) int {
	var printed printedError
	switch {
	case err == nil:
		return exitDone
	case errors.As(err, new(*usageError)), !errors.As(err, new(*commandError)):
		a.errPage().linef("pharos: %s\nSee '%s --help'.", safeLines(err), cmd.CommandPath())
		return exitUsage
	case isPartial(err):
		a.errPage().linef("pharos: partially applied: %s", err)
		return exitPartial
	case errors.As(err, &printed):
		return printed.code
	case errors.Is(err, context.Canceled): // Ctrl-C needs no message
		return exitFailed
	default:
		a.printError(cmd, err)
		return exitFailed
	}
}

func (a *app) printError(cmd *cobra.Command, err error) {
	answer, fromNode := errors.AsType[*api.Error](err)
	invalid, inFiles := errors.AsType[policy.Problems](err)
	if a.output == "json" {
		if !fromNode {
			answer = &api.Error{}
			answer.Detail = err.Error()
		}
		enc := json.NewEncoder(a.err)
		enc.SetIndent("", "  ")
		_ = enc.Encode(answer)
		return
	}
	switch {
	case fromNode:
		a.errPage().linef("pharos: %s", answer)
		for _, p := range words.Unique(answer.Problems) {
			a.errPage().linef("  %s", p)
		}
		a.printHint(cmd, answer)
	case inFiles:
		a.errPage().linef("%s", safeLines(invalid))
	default:
		a.errPage().linef("pharos: %s", safeLines(err))
	}
}

// safeLines returns the text of an error of this program, which may have several lines, with each
// line escaped.
func safeLines(err error) safeText {
	lines := words.Unique(strings.Split(strings.ReplaceAll(err.Error(), "\t", "  "), "\n"))
	return safeText(words.Join(words.Each(lines, safe), "\n"))
}

func (a *app) printHint(cmd *cobra.Command, e *api.Error) {
	if e.Command != "" {
		a.errPage().linef("  → %s", e.Command)
	}
	switch {
	case e.Rule != "" && e.BreakGlass:
		a.errPage().linef("  Rejected by the safety rule %s. To skip this rule, add --break-glass %s", e.Rule, e.Rule)
	case e.Rule != "":
		a.errPage().linef("  Rejected by the safety rule %s.", e.Rule)
	case e.Status == 403:
		a.errPage().linef("  Roles are assigned in the section api of the node's configuration.")
	case e.Status == 401:
		a.errPage().linef("  Add --token-file FILE, or --cert FILE and --key FILE.")
	case e.Status == 404 && strings.HasPrefix(cmd.CommandPath(), "pharos zone"):
		a.errPage().linef("  'pharos zone list' shows the zones.")
	}
}

// mayBeApplied adds a warning to the error of a change if the request was sent but not answered:
// the node may have applied the change.
func mayBeApplied(err error) error {
	u, unreachable := errors.AsType[*api.Unreachable](err)
	if !unreachable || !u.Sent {
		return err
	}
	text := u.Error()
	if errors.Is(err, context.Canceled) {
		text = "interrupted before " + u.Where + " answered"
	}
	return errors.New(text + "\nThe change may have been applied. Check 'pharos audit list' before you repeat it.")
}

// explainUnreachable adds the likely cause and the next step to the error of a node that does not
// answer. It returns other errors unchanged.
func (a *app) explainUnreachable(err error) error {
	u, unreachable := errors.AsType[*api.Unreachable](err)
	if !unreachable || u.Sent || errors.Is(err, context.Canceled) {
		return err
	}
	var hint string
	switch {
	case a.remote.URL != "":
		hint = "Check the URL, api.listen in the node's configuration, and --ca."
	case errors.Is(err, fs.ErrPermission):
		hint = "Only members of the groups in api.groups of the node's configuration can open the socket. Use sudo, or join one of them."
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ECONNREFUSED):
		hint = "No node is running there. Start its service, or select another with --data-dir, --socket or --server."
		dir, explicit := a.dataFolder()
		if nodes := nodesIn(dir); len(nodes) > 1 && a.socket == "" {
			hint += "\n" + dir + " has the nodes " + strings.Join(nodes, ", ") + ": select one with --node"
		}
		if !explicit && a.socket == "" && demoRunning() {
			hint += "\nA demo is running: add --data-dir " + demo.DefaultDir()
		}
	}
	return fmt.Errorf("%w\n%s", err, hint)
}
