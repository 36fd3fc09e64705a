package database

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/deploy"
	"github.com/scloudstack/pharos/policy/words"
)

// defaultUsers are the users in the scripts.
var defaultUsers = map[Purpose]string{Monitor: "pharos", Admin: "pharos_admin", Backup: "pharos_backup", Replication: "replicator", Compare: "pharos_compare"}

// ErrReplica is the error of a setup at a server that is no open primary.
var ErrReplica = errors.New("the server is a replica or read-only: run the setup at the primary, whose accounts are replicated")

// PasswordError reports an account that exists with another password than the known one, if any is known.
type PasswordError struct {
	Purpose Purpose
	User    string
}

func (e *PasswordError) Error() string {
	return fmt.Sprintf("the account %s exists, but no file has its password", e.User)
}

// Superuser is a session on a primary that creates the accounts of Pharos.
type Superuser struct {
	// Server describes the connection for an operator.
	Server string

	config Config
	server installer
}

// installer is the session of a superuser on the server of an engine. Its queries return errors of type *Error.
type installer interface {
	session
	// script returns the statements that create the account for a purpose, or "" if another script does that.
	script(Purpose) string
	// account returns the name of an account in statements, and a function that reports whether a password
	// is that of the account. The function is nil if there is no such account.
	account(ctx context.Context, user string) (quoted string, matches func(password string) bool, err error)
	// secret returns the end of a statement that sets a password, as a hash if the server permits that.
	secret(password string) string
	// expand returns the statements that stand for one of a script. admin is the quoted name of that account.
	expand(ctx context.Context, statement, admin string) ([]string, error)
	// settings returns the obstacles that need no account and no routine of Pharos.
	settings(ctx context.Context, d Config, purposes []Purpose) ([]words.Obstacle, error)
	// admit returns the line of the server's configuration that a client lacks, or "".
	admit(ctx context.Context, from netip.Addr, users map[Purpose]string) (string, error)
	// replicaFile returns the end of the name and the text of the file that gives a replica its account.
	replicaFile(Credentials) (suffix, text string)
	run(ctx context.Context, statements []string) error
}

// ConnectSuperuser connects to the primary of a database. Without a DSN, it uses the local socket and the environment
// variables of the engine's own client.
func ConnectSuperuser(ctx context.Context, d Config, dsn string) (*Superuser, error) {
	server, place, err := d.Engine.protocol.install(ctx, dsn, d.Members[0].Monitor.Address)
	if err != nil {
		return nil, err
	}
	return &Superuser{place, d, server}, nil
}

// Close ends the session.
func (s *Superuser) Close() { s.server.close() }

// Setup has the statements that create accounts and routines. They can be repeated.
type Setup struct {
	// Credentials has the known and the generated passwords. It lacks an account that only replicas use, if that exists.
	Credentials Credentials
	Statements  []string // without passwords

	complete []string // Statements with passwords
	users    map[Purpose]string
}

// Prepare returns the statements for the accounts with some purposes, and changes nothing. It uses the known accounts,
// and generates the other passwords and those of renew. It returns a *PasswordError instead of changing any other password.
func (s *Superuser) Prepare(ctx context.Context, purposes []Purpose, known Credentials, renew []Purpose) (*Setup, error) {
	setup := &Setup{Credentials: known.Merge(Credentials{}), users: map[Purpose]string{}}
	for _, p := range purposes {
		quoted := map[string]string{} // by the user in the script
		for _, statement := range splitScript(s.server.script(p)) {
			if m := createAccount.FindStringSubmatch(statement); m != nil {
				own := purposeOf(m[2])
				name, err := s.prepareAccount(ctx, setup, own, m[1], m[3], slices.Contains(renew, own))
				if err != nil {
					return nil, err
				}
				quoted[m[2]] = name
				continue
			}
			if m := grantee.FindStringSubmatch(statement); m != nil {
				statement = m[1] + quoted[m[2]]
			}
			list, err := s.server.expand(ctx, statement, quoted[defaultUsers[Admin]])
			if err != nil {
				return nil, err
			}
			setup.Statements, setup.complete = append(setup.Statements, list...), append(setup.complete, list...)
		}
	}
	return setup, nil
}

var (
	createAccount = regexp.MustCompile(`^CREATE (ROLE|USER) (\w+) (.*) 'change-me'$`)
	grantee       = regexp.MustCompile(`(?s)^(GRANT .* TO )(\w+)$`)
)

func purposeOf(user string) Purpose {
	all := Purposes()
	return all[slices.IndexFunc(all, func(p Purpose) bool { return defaultUsers[p] == user })]
}

// prepareAccount adds the statement that creates an account or renews its password, if one is needed. kind and options are
// the words before and after the name in it. It returns the quoted name.
func (s *Superuser) prepareAccount(ctx context.Context, setup *Setup, p Purpose, kind, options string, renew bool) (string, error) {
	a, known := setup.Credentials.Accounts[p]
	a.User = cmp.Or(a.User, defaultUsers[p])
	setup.users[p] = a.User
	quoted, matches, err := s.server.account(ctx, a.User)
	verb := "CREATE"
	switch {
	case err != nil:
		return "", err
	case matches == nil:
	case renew:
		verb = "ALTER"
	case known && matches(a.Password):
		return quoted, nil
	case !known && p == Replication && !s.config.Engine.NodesRepoint:
		// Its password is in a file on the host of each member, and no node needs it.
		return quoted, nil
	default:
		return "", &PasswordError{p, a.User}
	}
	if a.Password == "" || renew {
		a.Password = rand.Text() + "-Aa1" // the end satisfies rules for passwords
	}
	setup.Credentials.Accounts[p] = a
	head := fmt.Sprintf("%s %s %s %s ", verb, kind, quoted, options)
	setup.Statements, setup.complete = append(setup.Statements, head+"'********'"), append(setup.complete, head+s.server.secret(a.Password))
	return quoted, nil
}

// Apply runs the statements. Its error shows no password.
func (s *Superuser) Apply(ctx context.Context, setup *Setup) error {
	err := s.server.run(ctx, setup.complete)
	if err == nil {
		return nil
	}
	text := err.Error()
	for _, a := range setup.Credentials.Accounts {
		if a.Password != "" {
			text = strings.ReplaceAll(text, a.Password, "********")
		}
	}
	return errors.New(text)
}

// Settings returns the settings of the server that prevent the work of the accounts with some purposes. Unlike Check, it
// needs none of these accounts.
func (s *Superuser) Settings(ctx context.Context, purposes []Purpose) ([]words.Obstacle, error) {
	list, err := s.server.settings(ctx, s.config, purposes)
	return distinct(list), err
}

// Admit returns the line that pg_hba.conf lacks for a host that uses the accounts with some purposes, or "".
func (s *Superuser) Admit(ctx context.Context, setup *Setup, from netip.Addr, purposes []Purpose) (string, error) {
	users := map[Purpose]string{}
	for _, p := range purposes {
		users[p] = setup.users[p]
	}
	return s.server.admit(ctx, from, users)
}

// ReplicaFile returns the name and the text of the file that gives replicas their account, or "" if its password is not known.
func (s *Superuser) ReplicaFile(setup *Setup) (name, text string) {
	if _, known := setup.Credentials.Accounts[Replication]; !known {
		return "", ""
	}
	suffix, text := s.server.replicaFile(setup.Credentials)
	return s.config.Name + suffix, text
}

// script returns a file of deploy/databases, or "" if there is none.
func script(name string) string {
	text, _ := deploy.Databases.ReadFile("databases/" + name)
	return string(text)
}

// splitScript returns the statements of a script. Each ends at the end of a line, and DELIMITER works as in the client of MariaDB.
func splitScript(text string) (statements []string) {
	delimiter, statement := ";", ""
	for line := range strings.Lines(text) {
		if next, is := strings.CutPrefix(line, "DELIMITER "); is {
			delimiter = strings.TrimSpace(next)
		} else if !strings.HasPrefix(strings.TrimSpace(line), "--") {
			statement += line
		}
		if complete, ends := strings.CutSuffix(strings.TrimSpace(statement), delimiter); ends {
			statements, statement = append(statements, complete), ""
		}
	}
	return statements
}

// plainName matches the names of accounts that need no quotes, because they are no keywords.
var plainName = regexp.MustCompile(`^(pharos\w*|replicator)$`)

// needsNetwork reports whether a member has an address that is not on the loopback interface.
func needsNetwork(d Config) bool {
	return slices.ContainsFunc(d.Members, func(m Member) bool {
		a, err := netip.ParseAddrPort(m.Monitor.Address)
		return !(err == nil && a.Addr().IsLoopback()) && !strings.HasPrefix(m.Monitor.Address, "localhost:")
	})
}
