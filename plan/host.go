package plan

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"strings"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// host has the functions with which runs leave the process. The simulation has its own.
type host struct {
	dial func(ctx context.Context, network, address string) (net.Conn, error)
	exec func(bounded.Program, context.Context) (output string, err error)
	// executable returns an error if a program can't be started.
	executable func(path string) error
}

var realHost = host{(&net.Dialer{}).DialContext, bounded.Program.Run, executable}

func executable(path string) error {
	_, err := exec.LookPath(path)
	return errors.Unwrap(err)
}

// unusable returns the reason why this node can't start the program of a setting, if it can't.
func (x *execution) unusable(setting string, program []string) []words.Obstacle {
	if len(program) == 0 || strings.Contains(program[0], "{") {
		return nil
	}
	if err := x.executable(program[0]); err != nil {
		return []words.Obstacle{words.Failure(setting+" can't be run", err).Until("install " + program[0] + " on all nodes with the role plan")}
	}
	return nil
}

func (x *execution) runProgram(ctx context.Context, argv []string) error {
	x.log.Info("running a program", "program", argv)
	output, err := x.exec(bounded.Program{Argv: argv}, ctx)
	if err != nil {
		return fmt.Errorf("%s: %w%s", strings.Join(argv, " "), err, words.Prefix(": ", output))
	}
	return nil
}

// arguments replaces {from}, {to} and {site} in the arguments of a program.
func (x *execution) arguments(program []string, from, site policy.SiteID) []string {
	return words.Each(program, strings.NewReplacer("{from}", string(from), "{to}", string(x.run.To), "{site}", string(site)).Replace)
}
