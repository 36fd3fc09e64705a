package main

import (
	"context"
	"os"
	"os/exec"

	"github.com/scloudstack/pharos/integration/lab/lab"
)

// coverVariable names the folder in which a program that was built with -cover writes its counters when it exits.
const coverVariable = "GOCOVERDIR"

// command returns the command that runs a script on a machine.
func command(ctx context.Context, m *lab.Machine, script string) *exec.Cmd {
	cmd := m.Command(ctx, script)
	if folder := os.Getenv(coverVariable); folder != "" {
		cmd.Env = append(cmd.Env, coverVariable+"="+folder)
	}
	return cmd
}

// keepCoverage passes the folder through sudo and SSH on a machine, and stops its node before the lab kills it.
func (d *deployment) keepCoverage(m *lab.Machine) {
	d.t.Helper()
	if os.Getenv(coverVariable) == "" {
		return
	}
	_, err := run(m, `echo "GOCOVERDIR=$GOCOVERDIR" >>/etc/environment; echo 'Defaults env_keep += GOCOVERDIR' >/etc/sudoers.d/coverage`)
	d.must(err)
	d.t.Cleanup(func() { _, _ = run(m, "timeout 10 systemctl stop pharos pharos-replicate") }) // a failed night can leave it frozen
}
