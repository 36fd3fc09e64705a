package symlinks

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/safeguard/safepath"
	"github.com/scloudstack/pharos/store"
)

var errGained = errors.New("the application has gained a file of root")

// A task prepares work on the dataset below a top folder, and returns one attempt of it.
type task func(ctx context.Context, top string) (attempt func(n int) error, err error)

var work = map[string]task{"open": open, "backup": backUp, "restore": restore}

// repeat makes attempts until its input has ended, and some have succeeded and some were refused.
func repeat(prepare task, top string) error {
	const least = 10
	attempt, err := prepare(context.Background(), top)
	if err != nil {
		return err
	}
	fmt.Println("ready")
	swapping, done := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		done()
	}()
	var n, succeeded, refused int
	for ; swapping.Err() == nil || min(succeeded, refused) < least; n++ {
		switch err := attempt(n); {
		case errors.Is(err, errGained):
			return err
		case err == nil:
			succeeded++
		case safepath.Refusal(err) != nil:
			refused++
		}
	}
	fmt.Printf("%d attempts: %d succeeded, %d refused\n", n, succeeded, refused)
	return nil
}

// open uses each function of safepath that reads or changes a file.
func open(ctx context.Context, top string) (func(int) error, error) {
	path := top + "/app/" + dataset
	read := func(f *os.File, err error) error {
		if err != nil {
			return err
		}
		defer f.Close()
		if _, size, _ := safepath.Measure(ctx, f, nil); size >= secretSize {
			return errGained
		}
		return nil
	}
	steps := []func() error{
		func() error { return read(safepath.Open(path+"/file", os.O_RDWR, 0)) },
		func() error { return read(safepath.OpenFolder(path)) },
		func() error { return read(safepath.MkdirAll(path+"/new", 0o700)) },
		func() error { return read(safepath.Open(path+"/new/file", os.O_WRONLY|os.O_CREATE, 0o600)) },
		func() error { return safepath.Rename(path+"/new", path+"/newer") },
		func() error { return safepath.RemoveAll(path + "/newer") },
		func() error { return safepath.RemoveAll(path + "/folder/file") },
		func() error {
			root, err := safepath.OpenRoot(path)
			if err != nil {
				return err
			}
			defer root.Close()
			return read(root.Open("file"))
		},
	}
	return func(n int) error { return steps[n%len(steps)]() }, nil
}

func createRepository(ctx context.Context, top string) (*backup.Repository, error) {
	keyFile, target := top+"/node/key", top+"/node/store"
	if err := errors.Join(os.WriteFile(keyFile, []byte(testkit.NewRecoveryKey()), 0o600), os.Mkdir(target, 0o700)); err != nil {
		return nil, err
	}
	key, errKey := backup.ReadKey(keyFile)
	s, errStore := store.OpenDir(target)
	if err := errors.Join(errKey, errStore); err != nil {
		return nil, err
	}
	return backup.Create(ctx, backup.Options{Store: s, Prefix: "files/", Key: key, Folder: top + "/node/cache"})
}

func backUpPath(ctx context.Context, r *backup.Repository, path string) (backup.Point, error) {
	from, err := backup.OpenSource(path)
	if err != nil {
		return backup.Point{}, err
	}
	return r.Backup(ctx, from, true, new(meter.Progress))
}

// backUp stores the folder and its file in turn.
func backUp(ctx context.Context, top string) (func(int) error, error) {
	r, err := createRepository(ctx, top)
	path := top + "/app/" + dataset
	return func(n int) error {
		p, err := backUpPath(ctx, r, []string{path, path + "/file"}[n%2])
		if p.Size >= secretSize {
			return errGained
		}
		return err
	}, err
}

// restore writes the folder in its place, and beside it as a plan does.
func restore(ctx context.Context, top string) (func(int) error, error) {
	r, err := createRepository(ctx, top)
	if err != nil {
		return nil, err
	}
	path := top + "/app/" + dataset
	p, err := backUpPath(ctx, r, path)
	return func(n int) error {
		to := []string{path, path + ".restore"}[n%2]
		_, err := r.Restore(ctx, p, backup.RestoreOptions{To: to, Overwrite: true}, new(meter.Progress))
		return errors.Join(err, safepath.RemoveAll(path+".restore"))
	}, err
}
