package database

import (
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
)

// Purpose is the task for which Pharos has an account.
type Purpose string

// The purposes of accounts.
const (
	Monitor     Purpose = "monitor"     // reads the replication lag
	Admin       Purpose = "admin"       // changes the role of a server
	Backup      Purpose = "backup"      // copies the data and the log
	Replication Purpose = "replication" // is used by replicas, not by nodes
	Compare     Purpose = "compare"     // reads all rows
)

// Purposes returns all purposes.
func Purposes() []Purpose { return []Purpose{Monitor, Admin, Backup, Replication, Compare} }

// Login names a server and the account for it. The zero value means that there is none.
type Login struct {
	// File is a credentials file. Without an Address it is a DSN file, which has both the address and the account.
	File    string
	Address string  // host:port
	Purpose Purpose // selects the account in a credentials file
}

// String returns the address of the server, or the DSN file that has it.
func (l Login) String() string { return cmp.Or(l.Address, l.File) }

// Account is a user of a database server.
type Account struct{ User, Password string }

// Credentials are the content of a credentials file. They are the same for all members of a database.
type Credentials struct {
	Accounts map[Purpose]Account
	// Options are added to each DSN, in the syntax of the engine.
	Options string
	// ReplicationOptions are added to CHANGE MASTER TO of MariaDB.
	ReplicationOptions string
}

// ReadCredentials reads a credentials file. The error is fs.ErrNotExist or of type *Error, and quotes nothing of the file.
func ReadCredentials(file string) (Credentials, error) {
	text, err := readSecret(file)
	if err != nil {
		return Credentials{}, err
	}
	c, seen := Credentials{Accounts: map[Purpose]Account{}}, map[string]bool{}
	for i, line := range strings.Split(text, "\n") {
		key, value := cutWord(line)
		user, password := cutWord(value)
		problem := ""
		switch {
		case key == "" || key[0] == '#':
			continue
		case seen[key]:
			problem = "found " + key + " twice"
		case key == "options":
			c.Options = value
		case key == "replication_options":
			c.ReplicationOptions = value
		case slices.Contains(Purposes(), Purpose(key)) && user != "":
			c.Accounts[Purpose(key)] = Account{user, password}
		default:
			problem = "expected monitor, admin, backup, replication or compare with a user and a password, or options or replication_options"
		}
		seen[key] = true
		if problem != "" {
			return Credentials{}, &Error{InvalidDSN, fmt.Errorf("%s:%d: %s", file, i+1, problem)}
		}
	}
	return c, nil
}

// cutWord returns the first word of a text and the rest, without the spaces around them.
func cutWord(text string) (word, rest string) {
	text = strings.TrimSpace(text)
	if i := strings.IndexAny(text, spaces); i >= 0 {
		return text[:i], strings.TrimSpace(text[i:])
	}
	return text, ""
}

// Merge returns a copy of c, in which other fills the gaps.
func (c Credentials) Merge(other Credentials) Credentials {
	accounts := map[Purpose]Account{}
	maps.Copy(accounts, other.Accounts)
	maps.Copy(accounts, c.Accounts)
	return Credentials{accounts, cmp.Or(c.Options, other.Options), cmp.Or(c.ReplicationOptions, other.ReplicationOptions)}
}

// Text returns a credentials file that has only the accounts for these purposes.
func (c Credentials) Text(purposes ...Purpose) string {
	text := "# purpose, user, password\n"
	for _, p := range purposes {
		text += strings.TrimSpace(fmt.Sprintf("%s %s %s", p, c.Accounts[p].User, c.Accounts[p].Password)) + "\n"
	}
	if c.Options != "" {
		text += "options " + c.Options + "\n"
	}
	if c.ReplicationOptions != "" && slices.Contains(purposes, Replication) {
		text += "replication_options " + c.ReplicationOptions + "\n"
	}
	return text
}

// noAccountError is the error of a credentials file without the account of a Login. It counts as a missing file,
// because a node has only the accounts that it needs.
type noAccountError struct{ Login }

func (e noAccountError) Error() string {
	return fmt.Sprintf("%s has no account for the purpose %s", e.File, e.Purpose)
}

func (noAccountError) Unwrap() error { return fs.ErrNotExist }

// DSN returns the DSN for a login at a server of this engine. It reads the file each time, so that a new password needs
// no reload. The error is of type *Error, or fs.ErrNotExist if this host lacks the file or the account.
func (e Engine) DSN(l Login) (string, error) {
	if e.protocol == nil {
		return "", &Error{InvalidDSN, fmt.Errorf("%w %q", ErrUnknownEngine, e)}
	}
	if l.Address == "" {
		return ReadDSN(l.File)
	}
	c, err := ReadCredentials(l.File)
	if err != nil {
		return "", err
	}
	if _, has := c.Accounts[l.Purpose]; !has {
		return "", noAccountError{l}
	}
	return e.protocol.dsn(l.Address, l.Purpose, c), nil
}
