package demo

import (
	"bytes"
	"crypto/sha256"
	_ "embed"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"text/template"

	"github.com/scloudstack/pharos/safeguard/atomicfile"
)

// The files of a demo's folder, beside the node's own.
const (
	configFile  = "pharos.yaml"
	keysFile    = "gossip.keys"
	zoneFile    = "shop.example.zone"
	logFile     = "node.log" // in each node's own folder
	stateFile   = "demo.json"
	controlFile = "demo.sock"
)

//go:embed pharos.yaml.tmpl
var configText string

//go:embed shop.example.zone
var zoneText []byte

// state is saved between runs.
type state struct {
	Port      uint16            `json:"port"`      // for DNS
	Balancers uint16            `json:"balancers"` // port of the load balancers
	Gossip    uint16            `json:"gossip"`    // port for gossip
	Stamp     uint16            `json:"stamp"`     // port for the measurement of links
	Broken    []string          `json:"broken"`    // sites whose balancer answers 503
	Killed    []string          `json:"killed"`    // sites whose node and load balancer do not run
	Cut       []string          `json:"cut"`       // links
	Written   map[string]string `json:"written"`   // SHA-256 of each generated file, to detect edits
	Database  databaseState     `json:"database,omitzero"`
}

// openFolder creates the folder, or reads the state of an earlier demo. It returns an error if the
// folder contains other files.
func openFolder(dir string) (state, error) {
	s := state{Written: map[string]string{}}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return s, fmt.Errorf("demo folder: %w", err)
	}
	text, err := os.ReadFile(filepath.Join(dir, stateFile))
	if err == nil {
		if err := json.Unmarshal(text, &s); err != nil {
			return s, fmt.Errorf("%s can't be read: %w; delete the folder to start again", filepath.Join(dir, stateFile), err)
		}
		if s.Written == nil {
			s.Written = map[string]string{}
		}
		return s, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return s, fmt.Errorf("demo folder: %w", err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return s, fmt.Errorf("demo folder: %w", err)
	}
	if len(entries) > 0 {
		return s, fmt.Errorf("%s is not empty and was not made by a demo: select another folder with --data-dir", dir)
	}
	return s, nil
}

// save writes the state. After a crash, the file has either the old or the new state.
func (s state) save(dir string) error {
	text, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return fmt.Errorf("demo state: %w", err)
	}
	if err := atomicfile.WriteUnsynced(filepath.Join(dir, stateFile), append(text, '\n'), 0o640); err != nil {
		return fmt.Errorf("demo folder: %w", err)
	}
	return nil
}

// generate writes the configuration and the zone, and returns the paths of files that it did not
// replace because they were edited.
func (s *state) generate(dir, program string, keys map[string]string) (edited []string, err error) {
	var config bytes.Buffer
	t := template.Must(template.New(configFile).Parse(configText))
	type namedNode struct{ Name, Site, Address, Key, Database string }
	values := struct {
		Port, Balancers, Gossip, Stamp uint16
		Nodes                          []namedNode
		Links                          []link
		Database                       databaseState
		Dir, Program, Servers          string
	}{Port: s.Port, Balancers: s.Balancers, Gossip: s.Gossip, Stamp: s.Stamp, Links: links, Database: s.Database, Dir: dir, Program: program}
	// The user of the servers may be unable to follow the link. Without a database, there is none.
	values.Servers, _ = filepath.EvalSymlinks(filepath.Join(dir, databasesDir))
	for _, x := range sites {
		values.Nodes = append(values.Nodes, namedNode{x.node, x.name, x.at.String(), keys[x.node], x.database.String()})
	}
	if err := t.Execute(&config, values); err != nil {
		return nil, fmt.Errorf("demo configuration: %w", err)
	}
	for name, text := range map[string][]byte{configFile: config.Bytes(), zoneFile: zoneText} {
		path := filepath.Join(dir, name)
		old, err := os.ReadFile(path)
		if err == nil && s.Written[name] != digest(old) {
			edited = append(edited, path)
			continue
		}
		if err := atomicfile.WriteUnsynced(path, text, 0o640); err != nil {
			return nil, fmt.Errorf("demo folder: %w", err)
		}
		s.Written[name] = digest(text)
	}
	return edited, nil
}

func digest(text []byte) string {
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:])
}

// indented returns the text with each line indented.
func indented(text []byte) string {
	var b strings.Builder
	for line := range strings.Lines(string(text)) {
		b.WriteString("    " + line)
	}
	return b.String()
}

// makeStores creates the directories that the dataset photos is copied from and to, with two files at the first start.
func makeStores(dir string) error {
	photos := filepath.Join(dir, "stores", "city-a", "photos")
	if _, err := os.Stat(filepath.Join(dir, "stores")); !errors.Is(err, fs.ErrNotExist) {
		return err // a later start changes nothing, also if the data was destroyed
	}
	for _, path := range []string{photos, filepath.Join(dir, "stores", "remote")} {
		if err := os.MkdirAll(path, 0o750); err != nil {
			return fmt.Errorf("demo stores: %w", err)
		}
	}
	for name, text := range map[string]string{"harbor.txt": "A photo of the harbor.\n", "tower.txt": "A photo of the tower.\n"} {
		if err := os.WriteFile(filepath.Join(photos, name), []byte(text), 0o640); err != nil {
			return fmt.Errorf("demo stores: %w", err)
		}
	}
	return nil
}
