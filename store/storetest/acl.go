package storetest

import (
	"encoding/binary"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// SetACL gives a file an ACL such as "u::6 u:61:6 g::4 m::6 o::0", in that order. The prefix "default " makes it the
// default ACL, and "windows" is an ACL of Samba. An empty text changes nothing.
func SetACL(t testing.TB, path, text string) {
	t.Helper()
	name, value := "system.posix_acl_access", []byte{2, 0, 0, 0}
	tags := map[string]uint32{"u": 0x01, "g": 0x04, "m": 0x10, "o": 0x20}
	for entry := range strings.FieldsSeq(text) {
		switch parts := strings.Split(entry, ":"); entry {
		case "default":
			name = "system.posix_acl_default"
		case "windows":
			name = "user.NTACL"
		default:
			tag := tags[parts[0]]
			number, err := strconv.Atoi(parts[1])
			if err == nil { // the tag of a named entry follows that of the owner
				tag <<= 1
			}
			value = binary.LittleEndian.AppendUint32(value, tag|uint32(parts[2][0]-'0')<<16)
			value = binary.LittleEndian.AppendUint32(value, uint32(number))
		}
	}
	if text == "" {
		return
	}
	if err := unix.Setxattr(path, name, value, 0); err != nil {
		t.Fatalf("set the ACL %q: %v", text, err)
	}
}
