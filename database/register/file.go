package register

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/scloudstack/pharos/policy"
)

// The format of the file, which is small and always replaced as a whole:
//
//	version (1) · the fields of identity (24) · raftpb.Message, see replica.state · CRC-32 of all this (4)
const (
	fileName    = "raft.db"
	fileVersion = 1
	maxFile     = 16 << 20
)

func encodeFile(self identity, state *pb.Message) []byte {
	b := must(binary.Append([]byte{fileVersion}, binary.BigEndian, self))
	b = must(proto.MarshalOptions{}.MarshalAppend(b, state))
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

func decodeFile(node policy.NodeID, b []byte) (self identity, state *pb.Message, err error) {
	head, end := 1+binary.Size(self), len(b)-4
	if end < head || crc32.ChecksumIEEE(b[:end]) != binary.BigEndian.Uint32(b[end:]) {
		return self, nil, errors.New(fileName + " is damaged")
	}
	if b[0] != fileVersion {
		return self, nil, fmt.Errorf("%s: found version %d, expected %d", fileName, b[0], fileVersion)
	}
	if _, err := binary.Decode(b[1:], binary.BigEndian, &self); err != nil || !owns(node, self.ID) {
		return self, nil, errors.New(fileName + " belongs to another node")
	}
	state = &pb.Message{}
	return self, state, proto.Unmarshal(b[head:end], state)
}
