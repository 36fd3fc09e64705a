package doctor

import (
	"os"
	"testing"
)

const vault = "stores: {vault: {node: a, dir: $DIR/vault}}\nencryption: {key_file: recovery.key}\n"

func TestSourceAndDirectoryStore(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	in := f.load(single("replicate") + vault + "datasets: {files: {from: {node: a, path: $DIR/files}, to: vault}}")
	expect(t, in, "stores",
		row{"source of files", Failed, "...no such file...", "create or mount it, or correct its path"},
		row{"vault", Failed, "...", f.path("vault") + " must exist, be writable for the user of the node, ..."})

	f.write("files/report", "text")
	must(t, os.Mkdir(f.path("vault"), 0o700))
	writable := row{"vault", OK, "can be written: ...", ""}
	expect(t, in, "stores", row{"source of files", OK, f.path("files") + " is readable", ""}, writable)

	in = f.load(single("replicate") + vault + "datasets: {files: {from: {node: a, path: $DIR/snapshot}, to: vault, pre: [/bin/sh]}}")
	expect(t, in, "stores",
		row{"source of files", OK, "/bin/sh is installed", ""},
		row{"source of files", NotTested, "its snapshot is not made", "run pharos replication run files"}, writable)
}

func TestBucketWithoutCredentialsFails(t *testing.T) {
	t.Parallel()
	in := newFolder(t).load(single("replicate") + `
stores: {cloud: {site: east, s3: {endpoint: "http://127.0.0.1:$PORT", bucket: shop, credentials_file: s3.key}}}
encryption: {key_file: recovery.key}
datasets: {files: {from: {node: a, path: $DIR}, to: cloud}}`)
	expect(t, in, "stores", row{"source of files", OK, "...", ""},
		row{"cloud", Failed, ".../s3.key does not exist", "... write the access key and its secret into it"})
}
