package setup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/safeguard/atomicfile"
	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

// Change is the effect of a setup on a file.
type Change string

// The changes of a file.
const (
	Create    Change = "create"
	Extend    Change = "extend" // its lines stay
	Replace   Change = "replace"
	Unchanged Change = "none"
)

// File is a file with passwords.
type File struct {
	Path        string             `json:"path"`
	Node        string             `json:"node,omitempty"`
	ForReplicas bool               `json:"for_replicas,omitempty"`
	Accounts    []database.Purpose `json:"accounts"`
	Change      Change             `json:"change"`

	text string
}

// mainFile returns the path of the file with all accounts.
func mainFile(d database.Config, r Request) string {
	return filepath.Join(r.Folder, d.Name+".credentials")
}

func nodeFile(d database.Config, r Request, n config.Node) string {
	return filepath.Join(r.Folder, string(n.Name), filepath.Base(d.CredentialsFile))
}

// knownCredentials collects the accounts from the files of an earlier setup, and from that of a node on this host.
func knownCredentials(settings *config.Settings, d database.Config, r Request) (database.Credentials, error) {
	known, files := database.Credentials{Options: r.Options}, []string{mainFile(d, r)}
	for _, n := range settings.Nodes {
		files = append(files, nodeFile(d, r, n))
	}
	decided := false // the first file has the options, so that an operator can remove them there
	for _, file := range append(files, d.CredentialsFile) {
		c, err := database.ReadCredentials(file)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return known, errors.Unwrap(err)
		}
		if decided {
			c.Options, c.ReplicationOptions = "", ""
		}
		known, decided = known.Merge(c), decided || err == nil
	}
	return known, nil
}

// planFiles returns the files with their changes. It refuses to replace one, unless the request permits that.
func (s *Setup) planFiles(settings *config.Settings, r Request) ([]File, error) {
	c := s.accounts.Credentials
	all := slices.DeleteFunc(database.Purposes(), func(p database.Purpose) bool { return c.Accounts[p].User == "" })
	files := []File{{Path: mainFile(s.db, r), Accounts: all, text: c.Text(all...)}}
	for _, n := range settings.Nodes {
		if purposes := s.byNode[n.Name]; len(purposes) > 0 {
			path, own := nodeFile(s.db, r, n), c
			if present, err := database.ReadCredentials(path); err == nil && !r.Replace { // such as the paths of its certificates
				own.Options = cmp.Or(r.Options, present.Options, c.Options)
				own.ReplicationOptions = cmp.Or(present.ReplicationOptions, c.ReplicationOptions)
			}
			files = append(files, File{Path: path, Node: string(n.Name), Accounts: purposes, text: own.Text(purposes...)})
		}
	}
	if name, text := s.server.ReplicaFile(s.accounts); name != "" {
		files = append(files, File{Path: filepath.Join(r.Folder, name), ForReplicas: true, Accounts: []database.Purpose{database.Replication}, text: text})
	}
	for i := range files {
		lost, err := files[i].compare()
		if err != nil {
			return nil, err
		}
		renewed := func(line string) bool {
			purpose, _, _ := strings.Cut(line, " ")
			return slices.Contains(r.Renew, database.Purpose(purpose)) || files[i].ForReplicas && slices.Contains(r.Renew, database.Replication)
		}
		if len(slices.DeleteFunc(lost, renewed)) > 0 && !r.Replace {
			return nil, fmt.Errorf("%s has lines that this setup would remove or change, so nothing was done: add --replace", files[i].Path)
		}
	}
	return files, nil
}

// compare sets the change of a file, and returns the lines that it loses. Without any, the present text stays, with its comments.
func (f *File) compare() (lost []string, _ error) {
	const maxFile = 1 << 16 // bytes
	present, err := bounded.ReadSecret(f.Path, maxFile)
	if errors.Is(err, fs.ErrNotExist) {
		f.Change = Create
		return nil, nil
	}
	has, want := lines(string(present)), lines(f.text)
	missing := slices.DeleteFunc(slices.Clone(want), func(line string) bool { return slices.Contains(has, line) })
	lost = slices.DeleteFunc(has, func(line string) bool { return slices.Contains(want, line) })
	switch {
	case len(lost) > 0:
		f.Change = Replace
	case len(missing) == 0:
		f.Change = Unchanged
	default:
		f.Change, f.text = Extend, strings.TrimRight(string(present), "\n")+"\n"+strings.Join(missing, "\n")+"\n"
	}
	return lost, err
}

// lines returns the lines of a file without comments, and with single spaces after the first two words.
func lines(text string) (list []string) {
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			list = append(list, firstWords.ReplaceAllString(line, "$1 $2 "))
		}
	}
	return list
}

var firstWords = regexp.MustCompile(`^(\S+)\s+(\S+)\s+`)

// writeAround writes the files before the statements run, so that no new password is lost. If these renew passwords, the files
// have another name until they have succeeded, so that no working password is lost either.
func writeAround(files []File, renews bool, statements func() error) error {
	suffix, state := "", "The files are written"
	if renews {
		suffix = ".pending"
		state = "The files are unchanged, and " + files[0].Path + suffix + " has any password that the server took"
	}
	for _, f := range files {
		f.Path += suffix
		if err := f.write(); err != nil {
			return err
		}
	}
	if err := statements(); err != nil {
		return fmt.Errorf("%w\n%s. Repeat the command after the repair", err, state)
	}
	for _, f := range files {
		if renews && f.Change != Unchanged {
			if err := safepath.Rename(f.Path+suffix, f.Path); err != nil {
				return err
			}
		}
	}
	return nil
}

// write writes a file that only its owner can read, completely or not at all.
func (f File) write() error {
	if f.Change == Unchanged {
		return nil
	}
	folder, err := safepath.MkdirAll(filepath.Dir(f.Path), 0o700)
	if err != nil {
		return err
	}
	defer folder.Close()
	return atomicfile.Write(f.Path, []byte(f.text), 0o600)
}
