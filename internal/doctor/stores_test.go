package doctor

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store/storetest"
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

func TestPublicBucketPublishesTheTrash(t *testing.T) {
	tier.System(t)
	t.Parallel()
	server, f := storetest.StartServer(t), newFolder(t)
	bucket := server.Settings(t, "site")
	f.write("east/report", "text")
	in := f.load(single("replicate") + fmt.Sprintf(`
stores: {east: {node: a, dir: $DIR/east}, cloud: {site: east, s3: {endpoint: %q, bucket: %s, credentials_file: %q}}}
datasets: {files: {from: east, to: cloud}}`, bucket.Endpoint, bucket.Bucket, bucket.CredentialsFile))
	source, target := row{"source of files", OK, "...", ""}, row{"cloud", OK, "...", ""}
	expect(t, in, "stores", source, target)

	publish := func(keys string) {
		const policy = `{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::%s/%s"}]}`
		must(t, server.Client(t).SetBucketPolicy(t.Context(), bucket.Bucket, fmt.Sprintf(policy, bucket.Bucket, keys)))
	}
	publish("images/*")
	expect(t, in, "stores", source, target)
	publish("*")
	expect(t, in, "stores", source, row{"trash of files", Warning, "anybody who reaches cloud can read .pharos/...", "..."}, target)
}

func TestSourceThatHidesFolders(t *testing.T) {
	tier.System(t)
	t.Parallel()
	server, f := storetest.StartServer(t), newFolder(t)
	bucket, objects := server.Settings(t, "site"), server.Bucket(t, "site")
	const key = "report.versions/1"
	_, err := server.Client(t).PutObject(t.Context(), bucket.Bucket, key, strings.NewReader("1"), 1, minio.PutObjectOptions{})
	must(t, err)
	must(t, os.Mkdir(f.path("west"), 0o700))
	in := f.load(single("replicate") + fmt.Sprintf(`
stores: {west: {node: a, dir: $DIR/west}, cloud: {site: east, s3: {endpoint: %q, bucket: %s, credentials_file: %q}}}
datasets: {files: {from: cloud, to: west}}`, bucket.Endpoint, bucket.Bucket, bucket.CredentialsFile))
	rows := []row{{"source of files", OK, "cloud can be listed", ""}}
	if !slices.Contains(storetest.Keys(t, objects, ""), key) {
		rows = append(rows, row{"source of files", Warning, "cloud does not list the objects in folders named .uploads or *.versions, ...", "..."})
	}
	expect(t, in, "stores", append(rows, row{"west", OK, "...", ""})...)
}

// TestSourceWithoutGeneration has a file in the place of the folder, because permissions do not stop root.
func TestSourceWithoutGeneration(t *testing.T) {
	t.Parallel()
	for name, obstructed := range map[string]bool{"writable": false, "obstructed": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFolder(t)
			f.write("east/report", "text")
			must(t, os.Mkdir(f.path("west"), 0o700))
			rows := []row{{"source of files", OK, "east can be listed", ""}, {"west", OK, "can be written: ...", ""}}
			if obstructed {
				f.write("east/.pharos/generation", "")
				rows = slices.Insert(rows, 1, row{"source of files", Warning, "the node has not written to .pharos/ in east: ...", "let the node write there ..."})
			}
			f.load(single("replicate") + "stores: {east: {node: a, dir: $DIR/east}, west: {node: a, dir: $DIR/west}}\ndatasets: {files: {from: east, to: west}}")
			in := f.start("a")
			testkit.Eventually(t, func() error {
				copies, err := in.Node.Replication(t.Context())
				if err == nil && (len(copies) == 0 || copies[0].CompleteTo.IsZero()) {
					err = fmt.Errorf("no run is complete: %+v", copies)
				}
				return err
			})
			expect(t, in, "stores", rows...)
		})
	}
}

// TestLifecycleRules has rules only with MinIO, because versitygw lacks them.
func TestLifecycleRules(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	byAge := lifecycle.Expiration{Days: 35}
	for _, tt := range []struct {
		name          string
		rule          lifecycle.Rule
		empty, warned bool
	}{
		{name: "bucket", rule: lifecycle.Rule{Expiration: byAge}, warned: true},
		{name: "empty", rule: lifecycle.Rule{Expiration: byAge}, empty: true, warned: true},
		{name: "folder", rule: lifecycle.Rule{Expiration: byAge, RuleFilter: lifecycle.Filter{Prefix: "files/"}}, warned: true},
		{name: "elsewhere", rule: lifecycle.Rule{Expiration: byAge, RuleFilter: lifecycle.Filter{Prefix: "logs/"}}},
		{name: "recommended", rule: lifecycle.Rule{ // as in deploy/s3/lifecycle.json
			Expiration:                  lifecycle.Expiration{DeleteMarker: true},
			NoncurrentVersionExpiration: lifecycle.NoncurrentVersionExpiration{NoncurrentDays: 1},
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s3 := server.Settings(t, "vault")
			if !tt.empty {
				storetest.Put(t, server.Bucket(t, "vault"), "files/kopia.repository", "{}")
			}
			rows := []row{{"source of files", OK, "...", ""}, {"vault", OK, "can be written: ...", ""}}
			if storetest.IsMinIO() {
				tt.rule.ID, tt.rule.Status = tt.name, "Enabled"
				must(t, server.Client(t).SetBucketLifecycle(t.Context(), s3.Bucket, &lifecycle.Configuration{Rules: []lifecycle.Rule{tt.rule}}))
			}
			if storetest.IsMinIO() && tt.warned {
				rows = slices.Insert(rows, 1, row{"backups of files", Warning, "a lifecycle rule of vault deletes objects by their age...", "..."})
			}
			in := newFolder(t).load(single("replicate") + fmt.Sprintf(`
stores: {vault: {site: east, s3: {endpoint: %q, bucket: %s, credentials_file: %s}}}
encryption: {key_file: recovery.key}
datasets: {files: {from: {node: a, path: $DIR}, to: vault}}`, s3.Endpoint, s3.Bucket, s3.CredentialsFile))
			expect(t, in, "stores", rows...)
		})
	}
}

// TestLifecycleRulesOfCopies also needs MinIO for its rules.
func TestLifecycleRulesOfCopies(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	byAge := &lifecycle.Configuration{Rules: []lifecycle.Rule{{ID: "age", Status: "Enabled", Expiration: lifecycle.Expiration{Days: 35}}}}
	for name, expiring := range map[string][]string{"target": {"target"}, "both": {"source", "target"}, "source": {"source"}} {
		t.Run(name, func(t *testing.T) {
			source, target := server.Settings(t, "source"), server.Settings(t, "target")
			storetest.Put(t, server.Bucket(t, "source"), "report", "text")
			for _, word := range expiring {
				if storetest.IsMinIO() {
					must(t, server.Client(t).SetBucketLifecycle(t.Context(), server.Settings(t, word).Bucket, byAge))
				}
			}
			in := newFolder(t).load(single("replicate") + fmt.Sprintf(`
stores:
  here: {site: east, s3: {endpoint: %[1]q, bucket: %[3]s, credentials_file: %[2]s}}
  there: {site: east, s3: {endpoint: %[1]q, bucket: %[4]s, credentials_file: %[2]s}}
datasets: {files: {from: here, to: there}}`, source.Endpoint, source.CredentialsFile, source.Bucket, target.Bucket))
			in.Subjects = []string{"stores"}
			findings := Run(t.Context(), in).Findings
			warned := slices.ContainsFunc(findings, func(f Finding) bool { return f.Object == "copies of files" && f.Result == Warning })
			if want := storetest.IsMinIO() && name == "target"; warned != want {
				t.Errorf("found %v, expected a warning: %t", findings, want)
			}
		})
	}
}

// TestOneStoreWithTwoAddresses has a link in the place of a second host name: the configuration shows neither.
func TestOneStoreWithTwoAddresses(t *testing.T) {
	t.Parallel()
	const stores = "stores: {east: {node: a, dir: $DIR/east}, west: {node: a, dir: $DIR/west}, twin: {node: a, dir: $DIR/twin}}\n"
	for datasets, want := range map[string][]string{
		"{a: {from: twin/a, to: west}}":                                        {"twin/a/ and west/a/ overlap, because both stores are the same"},
		"{a: {from: east/a, to: [west, twin]}}":                                {"west/a/ and twin/a/ overlap, because both stores are the same"},
		"{a: {from: east/a, to: west/all}, b: {from: east/b, to: twin/all/b}}": {"west/all/ and twin/all/b/ overlap, because both stores are the same"},
		"{a: {from: east/a, to: west}, b: {from: east/b, to: twin}}":           nil,
	} {
		f := newFolder(t)
		for _, file := range []string{"east/a/report", "east/b/report", "west/a/report"} {
			f.write(file, "text")
		}
		must(t, os.Symlink("west", f.path("twin")))
		in := f.load(single("replicate") + stores + "datasets: " + datasets)
		in.Subjects = []string{"stores"}
		var found []string
		for _, finding := range Run(t.Context(), in).Findings {
			if finding.Result == Failed {
				found = append(found, finding.Text)
			}
		}
		if !slices.Equal(found, want) {
			t.Errorf("%s: found the failures %q, expected %q", datasets, found, want)
		}
	}
}
