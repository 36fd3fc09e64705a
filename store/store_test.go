package store_test

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func openDir(t testing.TB, root string) store.Store {
	t.Helper()
	d, err := store.OpenDir(root)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// features are those of a directory and of versitygw.
var features = store.Features{ConditionalWrites: true, ConditionalUploads: true, Checksums: true, PlainETags: true}

func TestDir(t *testing.T) {
	storetest.Run(t, features, func(t *testing.T) store.Store { return openDir(t, t.TempDir()) })
}

func TestServedDir(t *testing.T) {
	storetest.Run(t, features, func(t *testing.T) store.Store { return store.OpenServed(t, t.TempDir()) })
}

func TestS3(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	storetest.Run(t, features, func(t *testing.T) store.Store { return server.Bucket(t, "") })
}

func TestS3Errors(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	wrong := filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(wrong, []byte("aws_access_key_id = nobody\naws_secret_access_key = secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		bucket, credentials string
		want                error
	}{
		{"absent", server.CredentialsFile, store.ErrBucket},
		{"absent", wrong, store.ErrCredentials},
	} {
		b, err := store.OpenS3(store.S3{Endpoint: server.URL, Bucket: c.bucket, CredentialsFile: c.credentials})
		if err != nil {
			t.Fatal(err)
		}
		for _, err := range b.List(t.Context(), "", "") {
			if !errors.Is(err, c.want) {
				t.Errorf("list %v: %v", c, err)
			}
		}
		if c.want == store.ErrBucket && storetest.IsSeaweedFS() {
			c.want = nil // the first write creates the bucket
		}
		if _, err := store.Check(t.Context(), b); !errors.Is(err, c.want) {
			t.Errorf("%v: %v", c, err)
		}
	}
}

// TestChangedCredentials changes the credentials file of an open bucket.
func TestChangedCredentials(t *testing.T) {
	tier.System(t)
	settings := storetest.StartServer(t).Settings(t, "")
	right, err := os.ReadFile(settings.CredentialsFile)
	if err != nil {
		t.Fatal(err)
	}
	b, err := store.OpenS3(settings)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ text, want string }{
		{"nobody secret", store.ErrCredentials.Error()},
		{string(right), ""},
		{"incomplete", "credentials " + settings.CredentialsFile + ": expected an access key and a secret key"},
		{string(right), ""},
	} {
		if err := os.WriteFile(settings.CredentialsFile, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		for range 2 { // the former credentials must not be used again after an error
			_, err := b.Versioned(t.Context())
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("with %q: %v", c.text, err)
			}
		}
	}
	if err := os.Remove(settings.CredentialsFile); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Versioned(t.Context()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("without the file: %v", err)
	}
}

// TestForeignFiles reads files that other programs write.
func TestForeignFiles(t *testing.T) {
	root := t.TempDir()
	d := openDir(t, root)
	path := filepath.Join(root, "x")
	write := func(text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	stat := func() store.Object {
		t.Helper()
		o, err := d.Stat(t.Context(), "x")
		if err != nil {
			t.Fatal(err)
		}
		return o
	}
	write("one")
	foreign := stat()
	body, _, err := d.Open(t.Context(), "x", store.Range{})
	if err != nil {
		t.Fatal(err)
	}
	write("two and more")
	if _, err := io.ReadAll(body); !errors.Is(err, store.ErrChanged) {
		t.Errorf("read of a file that changed: %v", err)
	}
	_ = body.Close()
	if body, _, err = d.Open(t.Context(), "x", store.Range{ETag: foreign.ETag, Growing: true}); err != nil {
		t.Fatal(err)
	}
	if text, err := io.ReadAll(body); string(text) != "two" || err != nil {
		t.Errorf("read of a file that has grown: %q, %v", text, err)
	}
	_ = body.Close()
	if foreign.Hashed() || stat().ETag == foreign.ETag {
		t.Errorf("before %+v, after %+v", foreign, stat())
	}
	foreign = stat()
	if err := d.Copy(t.Context(), foreign, "copy"); err != nil || storetest.Content(t, d, "copy") != "two and more" {
		t.Errorf("copy: %v", err)
	}
	if got := stat(); got.ETag != foreign.ETag { // the condition of the next write
		t.Errorf("a copy changed the ETag from %s to %s", foreign.ETag, got.ETag)
	}
	own := storetest.Put(t, d, "x", "own")
	write("changed in place")
	if got := stat(); !own.Hashed() || got.Hashed() {
		t.Errorf("written %+v, changed to %+v", own, got)
	}
}

func TestRejectedKeys(t *testing.T) {
	d := openDir(t, t.TempDir())
	storetest.Put(t, d, "file", "x")
	storetest.Put(t, d, "folder/file", "x")
	for _, key := range []string{"", "/", "/x", "x/", "a//b", "..", "a/../b", ".", "./a", "x\x00", strings.Repeat("n", 256), "file/below", "folder"} {
		_, err := d.Put(t.Context(), store.Write{Key: key, Body: strings.NewReader("x"), Size: 1})
		if !errors.Is(err, store.ErrKey) {
			t.Errorf("%q: %v", key, err)
		}
	}
}

// FuzzKeys tests that no key reaches a file outside of the directory, also not through a symbolic link.
func FuzzKeys(f *testing.F) {
	for _, key := range []string{"a/b", "../secret", "a/../../secret", "/etc/passwd", "link/secret", "link", "./..", "a\\..\\b", "\xff/\xfe"} {
		f.Add(key)
	}
	parent := f.TempDir()
	root := filepath.Join(parent, "root")
	for _, err := range []error{
		os.Mkdir(root, 0o755),
		os.WriteFile(filepath.Join(parent, "secret"), []byte("secret"), 0o600),
		os.Symlink("..", filepath.Join(root, "link")),
	} {
		if err != nil {
			f.Fatal(err)
		}
	}
	d := openDir(f, root)
	f.Fuzz(func(t *testing.T, key string) {
		if body, _, err := d.Open(t.Context(), key, store.Range{}); err == nil {
			text, _ := io.ReadAll(body)
			_ = body.Close()
			if string(text) == "secret" {
				t.Fatalf("%q leads out of the directory", key)
			}
		}
		o, err := d.Put(t.Context(), store.Write{Key: key, Body: strings.NewReader("x"), Size: 1})
		if err == nil {
			if got := storetest.Keys(t, d, key); len(got) == 0 || got[0] != key {
				t.Errorf("%q was written, but %q listed", key, got)
			}
			if err := d.Delete(t.Context(), key, o.ETag); err != nil {
				t.Error(err)
			}
		}
		entries, err := os.ReadDir(parent)
		if err != nil || len(entries) != 2 {
			t.Fatalf("%q wrote outside: %v, %v", key, entries, err)
		}
	})
}
