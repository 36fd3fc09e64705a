package dblog

import (
	"bufio"
	"encoding/binary"
	"hash/crc32"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/tier"
)

func streamName(name string) string {
	return string(binary.LittleEndian.AppendUint32(nil, uint32(len(name)))) + name
}

func streamChunk(kind, name string) string { return streamMagic + "\x00" + kind + streamName(name) }

func streamPayload(name string, offset uint64, text string) string {
	head := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, uint64(len(text))), offset)
	return streamChunk("P", name) + string(binary.LittleEndian.AppendUint32(head, crc32.ChecksumIEEE([]byte(text)))) + text
}

func unpacked(t *testing.T, stream string) (string, error) {
	dir := t.TempDir()
	root := must(os.OpenRoot(dir))
	defer root.Close()
	return dir, unpackStream(bufio.NewReader(strings.NewReader(stream)), root)
}

func TestStreamsAreUnpackedAsByMbstream(t *testing.T) {
	tier.System(t)
	file := func(name, text string) string { return streamPayload(name, 0, text) + streamChunk("E", name) }
	stream := file("again", "the first text") + strings.Replace(file("again", "new"), "\x00P", "\x02P", 1) +
		file("old", "moved") + streamChunk("R", "old") + streamName("new") + file("gone", "x") + streamChunk("D", "gone") +
		streamPayload("db/t", 0, "12") + file("between", "b") + streamPayload("db/t", 2, "34") +
		streamChunk("S", "db/t") + "\x01\x00\x00\x00\x00\x00\x00\x00" + streamPayload("db/t", 1, "x") + streamChunk("E", "db/t") + streamChunk("E", "empty")
	files := func(dir string) map[string]string {
		all := map[string]string{}
		must(0, fs.WalkDir(os.DirFS(dir), ".", func(name string, _ fs.DirEntry, err error) error {
			text, _ := os.ReadFile(dir + "/" + name)
			all[name] = string(text)
			return err
		}))
		return all
	}
	peer := exec.Command("mbstream", "--extract")
	peer.Dir, peer.Stdin = t.TempDir(), strings.NewReader(stream)
	must(peer.Output())
	if diff := cmp.Diff(files(peer.Dir), files(must(unpacked(t, stream)))); diff != "" {
		t.Errorf("(-mbstream +found):\n%s", diff)
	}
	for name, stream := range map[string]string{
		"outside": file("db/../../x", "x"), "absolute": file("/tmp/x", "x"), "the staged log": file(stagedLog(0), "x"),
		"renamed to outside": file("a", "x") + streamChunk("R", "a") + streamName("../x"),
		"no end":             streamPayload("a", 0, "x"), "cut": stream[:40], "unknown": streamChunk("X", "a"),
		"damaged": strings.Replace(stream, "moved", "mover", 1),
	} {
		if _, err := unpacked(t, stream); err == nil {
			t.Errorf("%s: found no error", name)
		}
	}
}
