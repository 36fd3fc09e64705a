package policy

import (
	"crypto/ed25519"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Revocation discards the entries that a stolen key has signed. It is the key of a KindRevoke.
type Revocation struct {
	Node  NodeID
	Key   ed25519.PublicKey
	Since time.Time // earliest stamp that is discarded; zero for all entries
}

// String returns "NODE/KEY/SINCE", with the key in hexadecimal and the time in ms since 1970.
func (r Revocation) String() string {
	return fmt.Sprintf("%s/%x/%d", r.Node, []byte(r.Key), r.Since.UnixMilli())
}

// ParseRevocation parses the format of Revocation.String.
func ParseRevocation(text string) (Revocation, error) {
	node, rest, _ := strings.Cut(text, "/")
	digits, since, _ := strings.Cut(rest, "/")
	key, _ := hex.DecodeString(digits)
	ms, _ := strconv.ParseInt(since, 10, 64)
	r := Revocation{Node: NodeID(node), Key: key, Since: time.UnixMilli(ms).UTC()}
	if len(key) != ed25519.PublicKeySize || r.Since.Year() < 1 || r.Since.Year() > 9999 || r.String() != text {
		return Revocation{}, fmt.Errorf("found the revocation %.80q, expected NODE/KEY/SINCE", text)
	}
	return r, nil
}

// AuthorText returns the author of an order, with the node that has countersigned it, if any.
func AuthorText(author string, countersigner NodeID) string {
	if countersigner == "" {
		return author
	}
	return author + " (countersigned by " + string(countersigner) + ")"
}
