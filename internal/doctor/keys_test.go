package doctor

import (
	"os"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
)

func TestNodeKeyAndGossipKeys(t *testing.T) {
	t.Parallel()
	f := newPair(t)
	in := f.input("a")
	nodeKey := row{"node key", OK, ".../a/node.key is valid and private", ""}
	gossipKeys := row{"gossip keys", OK, ".../gossip.keys is valid and private", ""}
	expect(t, in, "keys", nodeKey, gossipKeys)

	other := f.newNodeKey("a")
	expect(t, in, "keys", row{"node key", Failed, "... is not nodes.a.public_key, ...", `set public_key: "` + other + `" on all nodes...`}, gossipKeys)

	must(t, os.Chmod(f.path("a/node.key"), 0o644))
	must(t, os.Chmod(f.path("gossip.keys"), 0o644))
	expect(t, in, "keys",
		row{"node key", Failed, "...found mode 0644...", "give the file to the user of the node, with mode 0600, ..."},
		row{"gossip keys", Failed, "...found mode 0644...", "repair the file, or copy it from another node with mode 0640"})

	must(t, os.Remove(f.path("a/node.key")))
	must(t, os.Remove(f.path("gossip.keys")))
	expect(t, in, "keys",
		row{"node key", Failed, "...no such file...", "restore the file, or run pharos cluster key new and set nodes.a.public_key on all nodes"},
		row{"gossip keys", Failed, ".../gossip.keys does not exist", "copy it from another node. ... pharos cluster gossip-key new ..."})
}

func TestRecoveryKey(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	f.newNodeKey("a")
	must(t, os.Mkdir(f.path("vault"), 0o700))
	in := f.load(single("replicate") + vault + "datasets: {files: {from: {node: a, path: $DIR/files}, to: vault}}")
	nodeKey := row{"node key", OK, "...", ""}
	expect(t, in, "keys", nodeKey, row{"recovery key", Failed, "... does not exist", "... run age-keygen -o " + f.path("recovery.key")})

	f.write("recovery.key", testkit.NewRecoveryKey())
	expect(t, in, "keys", nodeKey,
		row{"recovery key", OK, "... is valid and private", ""},
		row{"recovery key for files in vault", NotTested, "...no recovery point...", ""})
}
