package backup

import (
	"crypto/sha256"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"
	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/blob/s3"
	"github.com/kopia/kopia/snapshot"
	kopiarestore "github.com/kopia/kopia/snapshot/restore"
	"github.com/kopia/kopia/snapshot/snapshotfs"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestReadableWithoutPharos restores an incremental recovery point as "Without Pharos" in docs/recovery.md describes.
func TestReadableWithoutPharos(t *testing.T) {
	tier.System(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	server := storetest.StartServer(t)
	b := newBench(t)
	b.options.Store = server.Bucket(t, "points")
	identity, err := age.GenerateHybridIdentity()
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
	must(syscall.Mkfifo(filepath.Join(b.source, "pipe"), 0o600))
	b.put("latin \xe4", []byte("odd name"))
	r := b.open()
	b.backup(r, false)
	b.put("größe 100%", []byte("second"))
	b.backup(r, false)

	url := b.options.Store.String()
	to := restoreWithKopia(t, &s3.Options{
		BucketName: url[strings.LastIndexByte(url, '/')+1:], Prefix: "vms/", Endpoint: strings.TrimPrefix(server.URL, "http://"), DoNotUseTLS: true,
		AccessKeyID: storetest.AccessKey, SecretAccessKey: storetest.SecretKey, Region: "us-east-1",
	}, regexp.MustCompile(`(?m)^AGE-SECRET-KEY-.*`).FindString(keyText))
	want := plainTree(t, b.source)
	want[fmt.Sprintf("latin _~%.4x", sha256.Sum256([]byte("latin \xe4")))] = want["latin \xe4"]
	delete(want, "latin \xe4")
	delete(want, "pipe")
	if diff := cmp.Diff(want, plainTree(t, to)); diff != "" {
		t.Errorf("(-source +restored):\n%s", diff)
	}
}

// plainTree describes the properties that kopia restores. It makes no hard links, and changes the times of folders and links.
func plainTree(t *testing.T, root string) map[string]string {
	t.Helper()
	all := tree(t, root)
	for name, text := range all {
		if text[0] != '-' {
			text = regexp.MustCompile(`\{\d+ \d+\}`).ReplaceAllString(text, "")
		}
		all[name], _, _ = strings.Cut(text, " names ")
	}
	return all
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
	must(repo.Connect(ctx, config, storage, password, &repo.ConnectOptions{ReadOnly: true}))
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
