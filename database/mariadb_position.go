package database

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// GTIDs is a position in MariaDB's binary log: the last transaction of each replication domain, in
// ascending order of the domains.
type GTIDs []GTID

// GTID is MariaDB's global transaction ID.
type GTID struct {
	Domain, Server uint32
	Sequence       uint64
}

// Covers implements Position.
func (p GTIDs) Covers(other Position) bool {
	o, is := other.(GTIDs)
	return is && !slices.ContainsFunc(o, func(g GTID) bool {
		own := p.last(g.Domain)
		// Two servers can give the same number to different transactions.
		return own.Sequence < g.Sequence || own.Sequence == g.Sequence && own.Server != g.Server
	})
}

// last returns the last transaction of a domain, or the zero value if there is none.
func (p GTIDs) last(domain uint32) GTID {
	for _, g := range p {
		if g.Domain == domain {
			return g
		}
	}
	return GTID{}
}

// String returns MariaDB's format, such as "0-1-270,1-1-12".
func (p GTIDs) String() string {
	texts := make([]string, len(p))
	for i, g := range p {
		texts[i] = fmt.Sprintf("%d-%d-%d", g.Domain, g.Server, g.Sequence)
	}
	return strings.Join(texts, ",")
}

// parseGTIDs reads a list of GTIDs. Of several in the same domain, the last transaction remains: a replica
// lists them by the source that they came from.
func parseGTIDs(text string) (GTIDs, error) {
	list := GTIDs{}
	for field := range strings.SplitSeq(text, ",") {
		if field = strings.TrimSpace(field); field == "" {
			continue
		}
		parts := strings.Split(field, "-")
		if len(parts) != 3 {
			return nil, fmt.Errorf("found %q, expected a GTID such as 0-1-270", field)
		}
		domain, err1 := strconv.ParseUint(parts[0], 10, 32)
		server, err2 := strconv.ParseUint(parts[1], 10, 32)
		sequence, err3 := strconv.ParseUint(parts[2], 10, 64)
		if err := cmp.Or(err1, err2, err3); err != nil {
			return nil, fmt.Errorf("found %q, expected a GTID such as 0-1-270", field)
		}
		g := GTID{uint32(domain), uint32(server), sequence}
		switch i, found := slices.BinarySearchFunc(list, g, func(a, b GTID) int { return cmp.Compare(a.Domain, b.Domain) }); {
		case !found:
			list = slices.Insert(list, i, g)
		case g.Sequence > list[i].Sequence:
			list[i] = g
		}
	}
	return list, nil
}
