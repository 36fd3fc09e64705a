package objects

import (
	"bytes"
	"context"
	"crypto/md5"
	"errors"
	"maps"
	"strings"
	"sync"

	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// folders has the folders of a tree that a pass must still finish. Each change in a folder sets
// its time, so they come last. It needs memory for each folder in which the pass changes something.
type folders struct {
	mu  sync.Mutex
	due map[string]need // they get the attributes of the source; the top folder has the empty key
	// removable are removed if the source lacks them, and if they are empty by then. The value
	// reports that one was empty already: no file in the trash then stands for it.
	removable map[string]bool
	closed    map[string]bool // they keep their attributes, even if they are due
}

// need is the reason why a folder is due. Greater values include the lesser ones.
type need int

const (
	altered      need = iota + 1 // the pass has changed its entries
	outdated                     // it is missing, or has other attributes than its source
	missingEmpty                 // and no file will create it
)

// parentOf returns the key of the folder that has a file or folder.
func parentOf(key string) string {
	return key[:strings.LastIndexByte(strings.TrimSuffix(key, "/"), '/')+1]
}

func (f *folders) note(key string, n need) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.due == nil {
		f.due = map[string]need{}
	}
	f.due[key] = max(f.due[key], n)
}

func (f *folders) allowRemoval(key string, empty bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.removable == nil {
		f.removable = map[string]bool{}
	}
	f.removable[key] = f.removable[key] || empty
}

func (f *folders) keepClosed(key string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed == nil {
		f.closed = map[string]bool{}
	}
	f.closed[key] = true
}

// noteDeleted allows the removal of the folders of a deleted file, whoever has made them.
func (f *folders) noteDeleted(key string) {
	for key = parentOf(key); key != ""; key = parentOf(key) {
		f.allowRemoval(key, false)
	}
}

// noteMissing notes a folder that the target lacks.
func (f *folders) noteMissing(source store.Object) {
	f.note(parentOf(source.Key), altered)
	f.note(source.Key, outdated)
	if source.Entry.Empty {
		f.note(source.Key, missingEmpty)
	}
}

// addFolder notes a folder that the target lacks. Like a new file, an empty one is created at once.
func (r *Pass) addFolder(ctx context.Context, source store.Object) {
	r.folders.noteMissing(source)
	if source.Entry.Empty {
		_ = r.putFolder(ctx, source.Key, "") // finishFolders repeats it, and reports its error
	}
}

// compareFolders notes a folder that both sides have, if its attributes differ.
func (r *Pass) compareFolders(ctx context.Context, p pair) {
	if !r.attributesDiffer(p) {
		return
	}
	if r.closedAtTarget(p) {
		r.keepClosed(p)
		return
	}
	r.folders.note(p.key, outdated)
	// The modes of new files may rely on a closed folder. In an open one, they would be made stricter.
	if closes := p.target.Entry.Mode&^p.source.Entry.Mode&notOwner != 0; closes {
		_ = r.putFolder(ctx, p.key, "") // finishFolders repeats it, and reports its error
	}
}

// putFolder gives the target a folder as the source has it now. The error is store.ErrNotFound if that has none.
func (c *copier) putFolder(ctx context.Context, key, condition string) error {
	source, err := c.from.Store.Stat(ctx, c.from.Prefix+key)
	if err != nil {
		return err
	}
	to, sum := c.to.Prefix+key, md5.Sum(nil)
	_, err = c.to.Store.Put(ctx, store.Write{Key: to, Body: bytes.NewReader(nil), Header: c.header(to, source, sum[:]), If: condition})
	if err == nil && c.arrival != nil {
		c.arrival(key, source)
	}
	return err
}

// finishFolders gives the folders with at least a need their attributes. Its error ends the run.
func (r *Pass) finishFolders(ctx context.Context, least need, condition string) error {
	due := maps.Clone(r.folders.due) // no worker runs
	maps.DeleteFunc(due, func(key string, n need) bool { return n < least || r.folders.closed[key] })
	filesFailed := r.failure() != nil
	var finish func(ctx context.Context, key string, n need) error
	finish = func(ctx context.Context, key string, n need) error {
		err := r.putFolder(ctx, key, condition)
		reportedByFiles := (filesFailed || errors.Is(err, store.ErrKey)) && n != missingEmpty
		if err == nil || errors.Is(err, store.ErrNotFound) || reportedByFiles {
			return nil
		}
		return r.fail(ctx, folderName(key), attempt{err: err, again: func(ctx context.Context) error { return finish(ctx, key, n) }})
	}
	if err := eachFolder(ctx, r.workers(), due, finish); err != nil || filesFailed { // those have had all their attempts
		return err
	}
	return r.retry(ctx, false)
}

// folderName returns the key of a folder for messages.
func folderName(key string) string {
	if key == "" {
		return "./"
	}
	return key
}

// removeFolders removes the removable folders. Its error ends the run.
func (r *Pass) removeFolders(ctx context.Context) error {
	return eachFolder(ctx, r.workers(), r.folders.removable, func(ctx context.Context, key string, wasEmpty bool) error {
		err := r.removeFolder(ctx, key, wasEmpty)
		hasEntries := errors.Is(err, store.ErrInTheWay) // such as excluded files, or those of another program
		if err == nil || outOfDate(err) || hasEntries {
			return nil
		}
		return r.fail(ctx, key, attempt{err: err})
	})
}

func (r *Pass) removeFolder(ctx context.Context, key string, wasEmpty bool) error {
	if r.trees {
		if _, err := r.from.Store.Stat(ctx, r.from.Prefix+key); !errors.Is(err, store.ErrNotFound) {
			return err // nil if the source has it
		}
	}
	folder, err := r.to.Store.Stat(ctx, r.to.Prefix+key)
	if err == nil && wasEmpty {
		err = keepFormer(ctx, r.to.Store, folder, r.trash, key)
	}
	if err != nil {
		return err
	}
	return r.to.Store.Delete(ctx, folder.Key, folder.ETag)
}

// eachFolder calls do for some folders, several at the same time, and for each before the folder above it.
func eachFolder[T any](ctx context.Context, workers int, all map[string]T, do func(context.Context, string, T) error) error {
	byDepth, deepest := map[int][]string{}, 0
	for key := range all {
		depth := strings.Count(key, "/")
		byDepth[depth] = append(byDepth[depth], key)
		deepest = max(deepest, depth)
	}
	for depth := deepest; depth >= 0; depth-- {
		pool, poolCtx := supervise.WithContext(ctx)
		pool.SetLimit(workers)
		for _, key := range byDepth[depth] {
			value := all[key]
			pool.Go(func() error { return do(poolCtx, key, value) })
		}
		if err := pool.Wait(); err != nil {
			return err
		}
	}
	return nil
}
