package plan

import (
	"context"
	"fmt"
	"net"
	"strings"

	"github.com/scloudstack/pharos/internal/bounded"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// host has the functions with which runs leave the process. The simulation has its own.
type host struct {
	connect func(context.Context, *Database, Member) (control, error)
	dial    func(ctx context.Context, network, address string) (net.Conn, error)
	exec    func(bounded.Program, context.Context) (output string, err error)
}

var realHost = host{connectMember, (&net.Dialer{}).DialContext, bounded.Program.Run}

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
