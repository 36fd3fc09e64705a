package dblog

import (
	"bytes"
	"context"
	"fmt"

	"github.com/scloudstack/pharos/policy/words"
)

// addedAccounts leaves out the accounts that each new server has.
const addedAccounts = `SELECT Host, User FROM mysql.global_priv
WHERE User <> 'PUBLIC' AND NOT (Host = 'localhost' AND User IN ('root', 'mysql', 'mariadb.sys')) ORDER BY 2, 1`

// accountsOfDump begins each statement of writeAccounts with accounts. Each further line of it is one row.
const accountsOfDump = "INSERT IGNORE INTO mysql.global_priv ("

// accountFinder is a writer that finds the accounts of a server in a dump. Loading the dump merges them.
type accountFinder struct {
	names      map[string]string // of the server's accounts, by the beginning of their rows
	line       []byte            // the beginning of the present line
	inAccounts bool
	found      []string
}

// newAccountFinder reads the accounts of a server.
func (m *mariaDB) newAccountFinder(ctx context.Context) (*accountFinder, error) {
	client, err := m.open()
	if err != nil {
		return nil, err
	}
	defer func() { _ = client.Close() }()
	rows, err := allRows(ctx, client, addedAccounts)
	f := &accountFinder{names: map[string]string{}}
	for _, row := range rows {
		host, user := appendEscaped(nil, []byte(row[0])), appendEscaped(nil, []byte(row[1]))
		f.names[fmt.Sprintf("(_binary'%s',_binary'%s',", host, user)] = fmt.Sprintf("'%s'@'%s'", user, host)
	}
	return f, err
}

func (f *accountFinder) Write(p []byte) (int, error) {
	const longestName = 2048 // bytes of a row up to the end of its user
	for part := range bytes.Lines(p) {
		f.line = append(f.line, part[:min(len(part), longestName-len(f.line))]...)
		if bytes.HasSuffix(part, []byte("\n")) {
			f.endLine()
		}
	}
	return len(p), nil
}

func (f *accountFinder) endLine() {
	isRow := bytes.HasPrefix(f.line, []byte("("))
	if !isRow {
		f.inAccounts = bytes.HasPrefix(f.line, []byte(accountsOfDump))
	}
	if isRow && f.inAccounts {
		for beginning, name := range f.names {
			if bytes.HasPrefix(f.line, []byte(beginning)) {
				f.found = append(f.found, name)
				delete(f.names, beginning) // a hostile dump can repeat a row without end
			}
		}
	}
	f.line = f.line[:0]
}

// warnings names all accounts that were found, because an operator must check each.
func (f *accountFinder) warnings() []string {
	if len(f.found) == 0 {
		return nil
	}
	return []string{"the server already had " + words.And(f.found) + ". Such an account keeps its password and its global privileges, " +
		"and gains the other grants of the dump: check it with SHOW GRANTS"}
}
