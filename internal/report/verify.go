package report

import (
	"bytes"
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// MaxSize is the size in bytes that no page exceeds.
const MaxSize = 32 << 20

// Signer is a node of a configuration that the reader trusts.
type Signer struct {
	Cluster string
	Node    policy.NodeID
	Key     ed25519.PublicKey // nil if the configuration has none
	Roles   policy.NodeRoles
}

// Verification describes a page whose entries trusted nodes have signed.
type Verification struct {
	// Verified reports that the page is exactly the rendering of its entries. Otherwise, its text is unchecked.
	Verified bool    `json:"verified"`
	Cluster  string  `json:"cluster"`
	Entries  []Proof `json:"entries"` // the run first
	// Facts is the content of the report as it follows from the entries.
	Facts []Section `json:"facts"`
	// Difference describes the first byte that differs; "" if the page is verified.
	Difference string `json:"difference,omitempty"`
}

// Proof names the node that answers for an entry.
type Proof struct {
	Kind    policy.Kind   `json:"kind"`
	ID      string        `json:"id"`
	Node    policy.NodeID `json:"node"`
	Written time.Time     `json:"written"` // by the clock of Node
	// Countersigner is the only witness that the signing key was that of Node; "" if a configuration has the key.
	Countersigner policy.NodeID `json:"countersigner,omitempty"`
}

// The pages of all versions must keep these elements. Texts of entries can't imitate them, because < is escaped.
var (
	headPattern  = regexp.MustCompile(`<meta name="pharos-report" content="([^",]*), cluster ([\w.-]+)">`)
	entryPattern = regexp.MustCompile(`<pre class="sealed" title="ed25519:([^"<]*)">([^<]*)</pre>`)
)

// Verify returns an error unless trusted nodes have signed all entries of a page. It then compares the page with
// their rendering.
func Verify(page []byte, signers []Signer) (Verification, error) {
	evidence, err := parse(page)
	if err != nil {
		return Verification{}, err
	}
	entries, err := evidence.decode()
	if err != nil {
		return Verification{}, err
	}
	proofs, err := prove(evidence.Cluster, entries, signers)
	if err != nil {
		return Verification{}, err
	}
	if len(entries) > 1 { // the signed kind counts, and not the word in the page
		evidence.Group = entries[1].Entry.Kind == policy.KindRun
	}
	sections, err := evidence.describe(entries)
	if err != nil {
		return Verification{}, err
	}
	want := writeHTML(evidence, sections, entries)
	v := Verification{Verified: bytes.Equal(page, want), Cluster: evidence.Cluster, Entries: proofs, Facts: sections}
	if !v.Verified {
		v.Difference = difference(page, want)
	}
	return v, nil
}

// Check returns the error that Verify would return for the signatures of the entries.
func (e Evidence) Check(signers []Signer) error {
	entries, err := e.decode()
	if err == nil {
		_, err = prove(e.Cluster, entries, signers)
	}
	return err
}

// parse may be lenient: Verify checks the signatures, and trusts nothing else of the page.
func parse(page []byte) (e Evidence, err error) {
	head := headPattern.FindSubmatch(page)
	switch {
	case bytes.HasPrefix(page, []byte("\xff\xfe")):
		return e, errors.New("the file was converted to UTF-16, as by > in PowerShell: get the original file")
	case head == nil:
		return e, errors.New("found no report, expected the output of 'pharos plan report -o html'")
	}
	e.Group, e.Cluster = string(head[1]) == "group", string(head[2])
	for i, found := range entryPattern.FindAllSubmatch(page, -1) {
		key, keyErr := base64.StdEncoding.DecodeString(string(found[1]))
		sealed, err := base64.StdEncoding.DecodeString(string(found[2]))
		if keyErr != nil || err != nil {
			return e, fmt.Errorf("entry %d is damaged: it is not base64", i+1)
		}
		e.Entries = append(e.Entries, SignedEntry{sealed, key})
	}
	return e, nil
}

func prove(cluster string, entries []entry, signers []Signer) ([]Proof, error) {
	members := slices.DeleteFunc(slices.Clone(signers), func(s Signer) bool { return s.Cluster != cluster })
	if len(members) == 0 && len(signers) > 0 {
		return nil, fmt.Errorf("the page is of the cluster %q, but the configuration has cluster.name %q", cluster, signers[0].Cluster)
	}
	proofs := make([]Proof, len(entries))
	for i, e := range entries {
		witness, err := e.check(cluster, members)
		if err != nil {
			return nil, fmt.Errorf("entry %d (%s %s): %w", i+1, e.Entry.Kind, e.Entry.Key, err)
		}
		proofs[i] = Proof{e.Entry.Kind, e.Entry.Key, e.Entry.Stamp.Node, e.Entry.Stamp.Time().UTC(), witness}
	}
	return proofs, nil
}

// addConfig is the next step if a key or a role is missing. It must never suggest to copy a key from the page.
const addConfig = "if the nodes have changed since, add the former configuration with another --config"

// check returns nil if a member that may write the entry has signed or countersigned it. Unlike a
// node, a reader has no history of keys. So a countersigner could have invented the entry, and
// needs the role itself.
func (e entry) check(cluster string, members []Signer) (witness policy.NodeID, err error) {
	author, by := e.Entry.Stamp.Node, e.Entry.Countersigner
	if !e.HasSignature(cluster, e.key) {
		return "", errors.New("its signature does not match: the entry was changed")
	}
	authors := named(members, author, func(key ed25519.PublicKey) bool { return e.key.Equal(key) })
	if by == "" {
		if len(authors) == 0 {
			return "", fmt.Errorf("its key is not nodes.%s.public_key: %s", author, addConfig)
		}
		if err := mayWrite(authors, e.Entry); err != nil {
			return "", fmt.Errorf("%s has signed it, but %w: %s", author, err, addConfig)
		}
		return "", nil
	}
	// A countersignature is checked even if it is not needed: its bytes are a part of the page.
	witnesses := named(members, by, func(key ed25519.PublicKey) bool { return e.HasCountersignature(cluster, key) })
	switch {
	case len(witnesses) == 0:
		return "", fmt.Errorf("its countersignature does not match nodes.%s.public_key: %s", by, addConfig)
	case mayWrite(authors, e.Entry) == nil:
		return "", nil
	case mayWrite(witnesses, e.Entry) == nil:
		return by, nil
	}
	return "", fmt.Errorf("a former key of %s has signed it, and its countersigner %s lacks the role for such entries: %s", author, by, addConfig)
}

// named returns the signers with a name whose key matches.
func named(signers []Signer, node policy.NodeID, matches func(ed25519.PublicKey) bool) []Signer {
	return slices.DeleteFunc(slices.Clone(signers), func(s Signer) bool { return s.Node != node || !matches(s.Key) })
}

// mayWrite returns nil if any of the signers has the role for an entry.
func mayWrite(signers []Signer, e policy.Entry) error {
	err := errors.New("its author is unknown")
	for _, s := range signers {
		if err = s.Roles.MayWrite(e); err == nil {
			break
		}
	}
	return err
}

// difference describes the first byte in which a page differs from the rendering of its entries.
func difference(page, want []byte) string {
	if bytes.Equal(bytes.ReplaceAll(page, []byte("\r\n"), []byte("\n")), want) {
		return "Its line endings were converted to CRLF, as by mail or git: convert them back with dos2unix."
	}
	at := 0
	for at < min(len(page), len(want)) && page[at] == want[at] {
		at++
	}
	from := max(at-20, bytes.LastIndexByte(page[:at], '\n')+1)
	around := func(b []byte) []byte { return b[from:min(len(b), at+20)] }
	return fmt.Sprintf("It was changed, saved again by a browser, or written by another version of Pharos. Line %d differs from its signed entries: found %q, expected %q.",
		1+bytes.Count(page[:at], []byte("\n")), around(page), around(want))
}
