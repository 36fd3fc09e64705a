package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

const (
	timeout       = time.Minute      // of the reading and of the changes, each
	memberTimeout = 10 * time.Second // of the check of a member
	// replicationTime is the time in which replicas usually get the new accounts.
	replicationTime = 2 * time.Second
)

// Request has the choices of the operator.
type Request struct {
	Folder  string             // gets the files
	DSNFile string             // of a superuser; "" for the local socket
	Options string             // replaces Credentials.Options, unless it is ""
	Renew   []database.Purpose // these accounts get new passwords
	Compare []policy.NodeID    // these nodes get the account compare, also if no plan needs it
	Replace bool               // permits the replacement of files
}

// Report describes a setup. It has no password.
type Report struct {
	Database   string   `json:"database"`
	Server     string   `json:"server"`
	Applied    bool     `json:"applied"`
	Statements []string `json:"statements"`
	Files      []File   `json:"files"` // the first has all accounts
	// Settings must change, and HBA has the lines that pg_hba.conf lacks.
	Settings  []Setting   `json:"settings"`
	HBA       []string    `json:"pg_hba"`
	Unchecked []Unchecked `json:"unchecked"`
}

// Setting is an obstacle on the servers. Its remedy says whether they need a restart.
type Setting struct {
	Problem string          `json:"problem"`
	Remedy  string          `json:"remedy"`
	Sites   []policy.SiteID `json:"sites,omitempty"` // none if it was found on the primary, and applies to all members
}

// Unchecked is a member at which this host can't use the accounts.
type Unchecked struct {
	Site  policy.SiteID  `json:"site"`
	Fault database.Fault `json:"fault"`
	Error string         `json:"error"`
}

// Setup is a prepared setup, with its session on the primary.
type Setup struct {
	Report Report

	db       database.Config
	purposes []database.Purpose
	byNode   map[policy.NodeID][]database.Purpose
	renews   bool // changes passwords that work now
	server   *database.Superuser
	accounts *database.Setup
}

// Prepare connects to the primary and determines all changes, without making any.
func Prepare(ctx context.Context, settings *config.Settings, d database.Config, r Request) (_ *Setup, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if i := slices.IndexFunc(d.Members, func(m database.Member) bool { return m.Monitor.Address == "" }); i >= 0 {
		return nil, fmt.Errorf("the member of %s at %s has a dsn_file: replace its DSN files by its address", d.Name, d.Members[i].Site)
	}
	s := &Setup{db: d, renews: len(r.Renew) > 0}
	known, err := knownCredentials(settings, d, r)
	if err == nil {
		err = s.choosePurposes(settings, known, r)
	}
	if err != nil {
		return nil, err
	}
	s.server, err = connect(ctx, d, r.DSNFile)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			s.Close()
		}
	}()
	s.accounts, err = s.server.Prepare(ctx, s.purposes, known, r.Renew)
	if e, is := errors.AsType[*database.PasswordError](err); is {
		return nil, fmt.Errorf("%w: write the line \"%s %s PASSWORD\" into %s (mode 0600). If nothing uses the account, add --new-password %[2]s",
			err, e.Purpose, e.User, mainFile(d, r))
	}
	if err != nil {
		return nil, err
	}
	s.Report = Report{Database: d.Name, Server: s.server.Server, Statements: s.accounts.Statements, Settings: []Setting{}, HBA: []string{}, Unchecked: []Unchecked{}}
	s.Report.Files, err = s.planFiles(settings, r)
	if err != nil {
		return nil, err
	}
	return s, s.checkPrimary(ctx, settings)
}

// choosePurposes determines the accounts. No setting asks for the account compare of an operator, so the files of an
// earlier setup keep it.
func (s *Setup) choosePurposes(settings *config.Settings, known database.Credentials, r Request) error {
	withCompare := func(list []database.Purpose, has database.Credentials, requested bool) []database.Purpose {
		if _, kept := has.Accounts[database.Compare]; kept || requested {
			return words.Unique(append(list, database.Compare))
		}
		return list
	}
	s.purposes = withCompare(settings.Purposes(s.db), known, len(r.Compare) > 0 || slices.Contains(r.Renew, database.Compare))
	s.byNode = map[policy.NodeID][]database.Purpose{}
	for _, n := range settings.Nodes {
		present, _ := database.ReadCredentials(nodeFile(s.db, r, n)) // knownCredentials has reported any error
		s.byNode[n.Name] = withCompare(settings.NodePurposes(s.db, n), present, slices.Contains(r.Compare, n.Name))
	}
	for _, name := range r.Compare {
		if _, exists := s.byNode[name]; !exists {
			return fmt.Errorf("--compare %s: expected %s", name, words.Or(slices.Sorted(maps.Keys(s.byNode))))
		}
	}
	return nil
}

func connect(ctx context.Context, d database.Config, dsnFile string) (_ *database.Superuser, err error) {
	var dsn string
	if dsnFile != "" {
		if dsn, err = database.ReadDSN(dsnFile); err != nil {
			return nil, err
		}
	}
	server, err := database.ConnectSuperuser(ctx, d, dsn)
	if e, is := errors.AsType[*database.Error](err); is && dsnFile == "" {
		return nil, fmt.Errorf("can't connect as a superuser: %w\nRun this as root on the host of the primary, or use --dsn-file", e.Err)
	}
	return server, err
}

// Close ends the session on the primary.
func (s *Setup) Close() { s.server.Close() }

// checkPrimary lists the settings of the primary that must change, also for the logins of nodes and replicas.
func (s *Setup) checkPrimary(ctx context.Context, settings *config.Settings) error {
	obstacles, err := s.server.Settings(ctx, s.purposes)
	if err != nil {
		return err
	}
	for _, o := range obstacles {
		s.Report.Settings = append(s.Report.Settings, Setting{Problem: o.Cause(), Remedy: o.Next()})
	}
	admit := func(from netip.Addr, purposes []database.Purpose) {
		if from.IsValid() && err == nil {
			var line string
			if line, err = s.server.Admit(ctx, s.accounts, from.Unmap().WithZone(""), purposes); line != "" && !slices.Contains(s.Report.HBA, line) {
				s.Report.HBA = append(s.Report.HBA, line)
			}
		}
	}
	for _, n := range settings.Nodes {
		admit(n.Address, s.byNode[n.Name])
		besideMember := slices.ContainsFunc(s.db.Members, func(m database.Member) bool { return m.Site == n.Site })
		if n.Listen != n.Address && besideMember { // connections inside a site may not pass its NAT
			admit(n.Listen, s.byNode[n.Name])
		}
	}
	for _, m := range s.db.Members {
		host, _, _ := net.SplitHostPort(m.Monitor.Address)
		addresses, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // the check of the member reports an unknown name
		for _, from := range addresses {
			admit(from, []database.Purpose{database.Replication})
		}
	}
	return err
}

// Apply writes the files and runs the statements. Then it checks all members with the new accounts.
func (s *Setup) Apply(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := writeAround(s.Report.Files, s.renews, func() error { return s.server.Apply(ctx, s.accounts) }); err != nil {
		return err
	}
	s.Report.Applied = true
	s.checkMembers(ctx)
	return nil
}

// checkMembers adds the obstacles that the accounts find to the report.
func (s *Setup) checkMembers(ctx context.Context) {
	found, errs := make([][]words.Obstacle, len(s.db.Members)), make([]error, len(s.db.Members))
	var all sync.WaitGroup
	for i, m := range s.db.Members {
		all.Go(func() {
			for end := time.Now().Add(replicationTime); ; time.Sleep(replicationTime / 10) {
				found[i], errs[i] = s.checkMember(ctx, m)
				if found[i] == nil && !faultOf(errs[i]).Runs() || time.Now().After(end) {
					return
				}
			}
		})
	}
	all.Wait()
	for i, m := range s.db.Members {
		if errs[i] != nil {
			s.Report.Unchecked = append(s.Report.Unchecked, Unchecked{m.Site, cmp.Or(faultOf(errs[i]), database.StatementFailed), errs[i].Error()})
		}
		for _, o := range found[i] {
			if s.find(o) < 0 {
				s.Report.Settings = append(s.Report.Settings, Setting{Problem: o.Cause(), Remedy: o.Next()})
			}
			if sites := &s.Report.Settings[s.find(o)].Sites; !slices.Contains(*sites, m.Site) {
				*sites = append(*sites, m.Site)
			}
		}
	}
}

// checkMember returns the obstacles at a member that the primary does not have.
func (s *Setup) checkMember(ctx context.Context, m database.Member) (list []words.Obstacle, err error) {
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	login := func(p database.Purpose) database.Login {
		return database.Login{File: s.Report.Files[0].Path, Address: m.Monitor.Address, Purpose: p}
	}
	m = database.Member{Site: m.Site, Monitor: login(database.Monitor), Admin: login(database.Admin), Backup: login(database.Backup), Compare: login(database.Compare)}
	for _, p := range s.purposes {
		found, _, err := database.Check(ctx, s.db, m, p)
		if err != nil {
			return list, err
		}
		list = append(list, slices.DeleteFunc(found, func(o words.Obstacle) bool { return s.find(o) >= 0 })...)
	}
	return list, nil
}

// find returns the index of an obstacle in the settings of the report, or -1.
func (s *Setup) find(o words.Obstacle) int {
	return slices.IndexFunc(s.Report.Settings, func(k Setting) bool { return k.Problem == o.Cause() && k.Remedy == o.Next() })
}

// faultOf returns the fault of a server in an error, or "".
func faultOf(err error) database.Fault {
	if e, is := errors.AsType[*database.Error](err); is {
		return e.Fault
	}
	return ""
}
