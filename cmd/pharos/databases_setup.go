package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/setup"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

type setupFlags struct {
	setup.Request
	config      string
	renew       []string
	compare     []string
	dryRun, yes bool
}

func (a *app) databasesSetupCmd() *cobra.Command {
	var f setupFlags
	cmd := &cobra.Command{
		Use:   "setup NAME",
		Short: "Create the accounts of a database, and the credentials file of each node",
		Long: `Connects to the primary as a superuser, shows the statements and asks. Then it
creates the accounts and routines that the configuration needs, writes one file
for each node, and lists the server settings that must change. It changes no
setting itself, and needs no running node.

Run it as root on the host of the primary, where it uses the local socket.
Elsewhere, use --dsn-file. The variables of psql (PGHOST, PGPASSWORD and others),
MYSQL_UNIX_PORT and MYSQL_PWD apply too.

Repeat it with the same folder after adding a node, a feature or a database to
the server. Passwords stay the same, and files only get additional lines.
After --new-password, nodes or replicas can't log in until they have the new file.`,
		Example: `  sudo pharos databases setup shopdb --dry-run
  sudo pharos databases setup shopdb --options "sslmode=verify-full sslrootcert=/etc/pharos/ca.crt"
  pharos databases setup shopdb --dsn-file superuser.dsn --config pharos.yaml --yes
  sudo pharos databases setup shopdb --new-password monitor`,
		Args: requireArgs("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error { return a.setUpDatabase(cmd.Context(), args[0], f) },
	}
	cmd.Flags().StringVarP(&f.config, "config", "c", defaultConfig, "configuration `file`")
	cmd.Flags().StringVar(&f.Folder, "to", "credentials", "`folder` for the files")
	cmd.Flags().StringVar(&f.DSNFile, "dsn-file", "", "`file` with the DSN of a superuser at the primary (default: the local socket)")
	cmd.Flags().StringVar(&f.Options, "options", "", "`text` that the nodes add to each DSN, such as the settings of TLS")
	cmd.Flags().StringSliceVar(&f.renew, "new-password", nil, "change the password for a `purpose`: monitor, admin, backup, replication or compare")
	cmd.Flags().StringSliceVar(&f.compare, "compare", nil, "give a `node` the account for 'pharos databases compare', which reads all rows")
	cmd.Flags().BoolVar(&f.Replace, "replace", false, "replace files with other content")
	cmd.Flags().BoolVar(&f.dryRun, "dry-run", false, "show the complete statements and the settings, and change nothing")
	cmd.Flags().BoolVar(&f.yes, "yes", false, "do not ask")
	return cmd
}

func (a *app) setUpDatabase(ctx context.Context, name string, f setupFlags) error {
	settings, _, err := config.Load(f.config, config.Options{Node: a.node, AnyNode: true, Getenv: a.getenv})
	if err != nil {
		return err
	}
	d, err := findNamed("database", name, settings.Databases.Databases, func(d database.Config) string { return d.Name })
	if err != nil {
		return err
	}
	f.Compare = words.Each(f.compare, func(name string) policy.NodeID { return policy.NodeID(name) })
	used := words.Unique(append(settings.Purposes(d), database.Compare))
	for _, p := range f.renew {
		f.Renew = append(f.Renew, database.Purpose(p))
		if !slices.Contains(used, database.Purpose(p)) {
			return usagef("--new-password %s: expected one of %s", p, words.And(used))
		}
	}
	if a.output == "json" && !f.dryRun && !f.yes {
		return usagef("-o json can't ask: add --dry-run or --yes")
	}
	s, err := setup.Prepare(ctx, settings, d, f.Request)
	if err != nil {
		return err
	}
	defer s.Close()
	if a.output != "json" {
		a.page().setupChanges(s.Report, f.dryRun)
	}
	if !f.dryRun {
		if err := a.confirmSetup(ctx, f.yes); err != nil {
			return err
		}
		if err := s.Apply(ctx); err != nil {
			return err
		}
	}
	return a.printResult(s.Report, func(p *page) { p.setupResult(s.Report, d, f.config) })
}

func (a *app) confirmSetup(ctx context.Context, yes bool) error {
	if yes {
		return nil
	}
	a.errPage().prompt("\nRun the statements and write the files (yes/no)? ")
	answer, _ := readLine(ctx, bufio.NewReader(os.Stdin))
	if !term.IsTerminal(int(os.Stdin.Fd())) {
		fmt.Fprintln(a.err) // a terminal shows the line break of the answer
	}
	if strings.TrimSpace(answer) != "yes" {
		return errors.New("nothing was changed: answer yes, or add --yes")
	}
	return nil
}

// setupChanges prints the statements and the files. Unless complete is set, it leaves out the bodies of routines.
func (p *page) setupChanges(r setup.Report, complete bool) {
	p.linef("Connected as %s.", r.Server)
	p.heading("STATEMENTS")
	for _, statement := range r.Statements {
		if complete {
			for line := range strings.SplitSeq(statement+";", "\n") {
				p.verbatimf("  %s", line)
			}
			continue
		}
		if head, _, long := strings.Cut(statement, "\n"); long && strings.HasPrefix(head, "CREATE") {
			head, _, _ = strings.Cut(head, "(")
			statement = head + " …"
		}
		p.linef("  %s", strings.Join(strings.Fields(statement), " ")+";")
	}
	p.linef("")
	t := newTable("", "FILE", "CHANGE", "ACCOUNTS")
	for _, f := range r.Files {
		t.add(c(f.Path), c(string(f.Change)), c(strings.Join(words.Each(f.Accounts, func(p database.Purpose) string { return string(p) }), ", ")))
	}
	p.table(t)
}

// setupResult prints the settings that must change, and the next steps.
func (p *page) setupResult(r setup.Report, d database.Config, configFile string) {
	item := func(text string) { p.linef("  - %s", text) }
	if len(r.Settings)+len(r.HBA) > 0 {
		p.heading("SETTINGS TO CHANGE")
	}
	for _, s := range r.Settings {
		where := "all members"
		if len(s.Sites) > 0 {
			where = words.And(s.Sites)
		}
		item(fmt.Sprintf("%s: %s: %s", where, s.Problem, s.Remedy))
	}
	if len(r.HBA) > 0 {
		item("all members: add these lines to pg_hba.conf, before any that rejects, and reload the server")
	}
	for _, line := range r.HBA {
		p.verbatimf("      %s", line)
	}
	if len(r.Unchecked) > 0 {
		p.heading("NOT CHECKED FROM THIS HOST")
	}
	for _, u := range r.Unchecked {
		if u.Fault == database.Unreachable || u.Fault == database.LoginRejected { // usual before the replicas exist
			item(fmt.Sprintf("%s: %s", u.Site, u.Fault))
		} else {
			item(fmt.Sprintf("%s: %s", u.Site, strings.Join(strings.Fields(u.Error), " ")))
		}
	}
	if !r.Applied {
		p.linef("\nDry run: nothing was changed, and only the primary was checked.")
		return
	}
	p.heading("NEXT STEPS")
	item("Copy the file of each node to it, and run there:")
	p.verbatimf("      install -m 640 -g pharos %s %s/", filepath.Base(d.CredentialsFile), filepath.Dir(d.CredentialsFile))
	if configFile != defaultConfig { // it may be a copy
		item(fmt.Sprintf("That folder follows from %s. Adapt it if the nodes have their configuration elsewhere.", configFile))
	}
	for _, f := range r.Files {
		if f.ForReplicas {
			item(fmt.Sprintf(d.Engine.ReplicaAdvice, f.Path))
		}
	}
	item(fmt.Sprintf("Keep %s in a safe place: a repetition needs its passwords.", r.Files[0].Path))
	item("Run pharos doctor on each node.")
}
