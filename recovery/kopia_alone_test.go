package recovery

import (
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"
	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/blob/s3"
	"github.com/kopia/kopia/snapshot"
	kopiarestore "github.com/kopia/kopia/snapshot/restore"
	"github.com/kopia/kopia/snapshot/snapshotfs"

	"github.com/scloudstack/pharos/store/storetest"
)

// TestReadableWithoutPharos restores an incremental recovery point as "Without Pharos" in docs/recovery.md describes.
func TestReadableWithoutPharos(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	server := storetest.StartServer(t)
	b := newBench(t)
	b.options.Store = server.Bucket(t, "points")
	identity, err := age.GenerateX25519Identity()
	must(err)
	keyFile, keyText := filepath.Join(t.TempDir(), "recovery.key"), "# public key: "+identity.Recipient().String()+"\n"+identity.String()+"\n"
	must(os.WriteFile(keyFile, []byte(keyText), 0o600))
	b.options.Key, err = ReadKey(keyFile)
	must(err)

	b.put("a/b/image", append(random(1, 1<<20), make([]byte, 1<<20)...))
	b.put("empty", nil)
	b.put("größe 100%", []byte("first"))
	must(os.Symlink("b/image", filepath.Join(b.source, "a/link")))
	must(os.Link(filepath.Join(b.source, "a/b/image"), filepath.Join(b.source, "hard link")))
	must(os.Mkdir(filepath.Join(b.source, "no files"), 0o750))
	r := b.open()
	b.backup(r, false)
	b.put("größe 100%", []byte("second"))
	b.backup(r, false)

	url := b.options.Store.String()
	to := restoreWithKopia(t, &s3.Options{
		BucketName: url[strings.LastIndexByte(url, '/')+1:], Prefix: "vms/", Endpoint: strings.TrimPrefix(server.URL, "http://"), DoNotUseTLS: true,
		AccessKeyID: storetest.AccessKey, SecretAccessKey: storetest.SecretKey, Region: "us-east-1",
	}, regexp.MustCompile(`(?m)^AGE-SECRET-KEY-.*`).FindString(keyText))
	want, got := tree(t, b.source), tree(t, to)
	for name, text := range want {
		if text[0] == 'd' { // kopia gives a folder the time of its latest entry
			want[name], _, _ = strings.Cut(text, " ")
			got[name], _, _ = strings.Cut(got[name], " ")
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-source +restored):\n%s", diff)
	}
}

// restoreWithKopia restores the latest snapshot with the calls of kopia's commands, and no code of Pharos.
func restoreWithKopia(t *testing.T, bucket *s3.Options, password string) (to string) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, config := t.Context(), filepath.Join(t.TempDir(), "config")

	// kopia repository connect s3 --readonly
	storage, err := s3.New(ctx, bucket, false)
	must(err)
	must(repo.Connect(ctx, config, storage, password, &repo.ConnectOptions{ClientOptions: repo.ClientOptions{ReadOnly: true}}))
	r, err := repo.Open(ctx, config, password, nil)
	must(err)
	defer func() { _ = r.Close(ctx) }()

	// kopia snapshot list --all
	ids, err := snapshot.ListSnapshotManifests(ctx, r, nil, nil)
	must(err)
	all, err := snapshot.LoadSnapshots(ctx, r, ids)
	if err != nil || len(all) == 0 {
		t.Fatal(all, err)
	}

	// kopia snapshot restore ID DIR
	root, err := snapshotfs.FilesystemEntryFromIDWithPath(ctx, r, snapshot.SortByTime(all, true)[0].RootObjectID().String(), false)
	must(err)
	out := &kopiarestore.FilesystemOutput{TargetPath: filepath.Join(t.TempDir(), "restored"), OverwriteDirectories: true}
	must(out.Init(ctx))
	_, err = kopiarestore.Entry(ctx, r, out, root, kopiarestore.Options{RestoreDirEntryAtDepth: math.MaxInt32})
	must(err)
	return out.TargetPath
}
