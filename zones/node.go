package zones

import "encoding/binary"

// A node is stored as
//
//	length of the owner's name below the apex (1 octet)
//	that name: wire form, without the apex and the root
//	flags (1 octet)
//	number of RRsets (varint)
//	the RRsets, sorted by type, each as
//	    type (2 octets), TTL (4 octets)
//	    number of records (varint), octets of all records (varint)
//	    the records, in canonical order: length (2 octets), rdata
//
// and the next node follows. Node offsets are 32 bits wide.
type node struct {
	rel   []byte
	flags NodeFlags
	sets  int
	data  []byte // the RRsets, and the following nodes
}

// nodeAt reads the head of the node at an offset.
func nodeAt(data []byte, off uint32) node {
	d := data[off:]
	n := 1 + int(d[0])
	sets, w := binary.Uvarint(d[n+1:])
	return node{rel: d[1:n:n], flags: NodeFlags(d[n]), sets: int(sets), data: d[n+1+w:]}
}

// readSet reads the RRset at the start of d and returns the rest.
func readSet(d []byte) (RRset, []byte) {
	s := RRset{Type: binary.BigEndian.Uint16(d), TTL: binary.BigEndian.Uint32(d[2:])}
	count, w1 := binary.Uvarint(d[6:])
	size, w2 := binary.Uvarint(d[6+w1:])
	d = d[6+w1+w2:]
	s.count, s.data = int(count), d[:size:size]
	return s, d[size:]
}

// find returns the node's RRset of a type, or an empty RRset and false.
func (n node) find(typ uint16) (RRset, bool) {
	d := n.data
	for range n.sets {
		var s RRset
		if s, d = readSet(d); s.Type == typ {
			return s, true
		} else if s.Type > typ {
			break
		}
	}
	return RRset{}, false
}

// skip returns the data after the node, which is the next node.
func (n node) skip() []byte {
	d := n.data
	for range n.sets {
		_, d = readSet(d)
	}
	return d
}

// appendNodeHead appends the start of a node, which its RRsets must follow.
func appendNodeHead(d, rel []byte, flags NodeFlags, sets int) []byte {
	d = append(append(d, uint8(len(rel))), rel...)
	return binary.AppendUvarint(append(d, uint8(flags)), uint64(sets))
}

// appendNode appends a node with its RRsets, which must be sorted by type.
func appendNode(d, rel []byte, flags NodeFlags, sets []RRset) []byte {
	d = appendNodeHead(d, rel, flags, len(sets))
	for _, s := range sets {
		d = append(appendSetHead(d, s.Type, s.TTL, s.count, len(s.data)), s.data...)
	}
	return d
}

// appendSetHead appends the start of an RRset, which its records of size octets must follow.
func appendSetHead(d []byte, typ uint16, ttl uint32, count, size int) []byte {
	d = binary.BigEndian.AppendUint16(d, typ)
	d = binary.BigEndian.AppendUint32(d, ttl)
	return binary.AppendUvarint(binary.AppendUvarint(d, uint64(count)), uint64(size))
}
