package replication

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/scloudstack/pharos/store"
)

// conditional is a store that is asked only for those conditions that it supports. The others are tested just before the
// write, so that the owner does not overwrite the orders of operators.
type conditional struct {
	store.Store
	features store.Features
	lease    *sync.Mutex // held between the test and the write of a lease. Without conditions, all orders are given on this node
}

// Unwrap returns the store itself, so that a pass can tell whether another node serves it.
func (c conditional) Unwrap() store.Store { return c.Store }

// InUse returns the store as store.InUse does.
func (c conditional) InUse() store.Store {
	c.Store = store.InUse(c.Store)
	return c
}

func (c conditional) Put(ctx context.Context, w store.Write) (store.Object, error) {
	if !c.features.ConditionalWrites && isAboutETag(w.If) {
		if strings.HasPrefix(w.Key, store.Folder) {
			c.lease.Lock()
			defer c.lease.Unlock()
		}
		if err := c.test(ctx, w.Key, w.If); err != nil {
			return store.Object{}, err
		}
		w.If = ""
	}
	return c.Store.Put(ctx, w)
}

// isAboutETag reports whether a condition can be tested by reading the object.
func isAboutETag(condition string) bool { return condition != store.Aside && condition != store.Unheld }

// test returns ErrChanged unless the condition of a write is met.
func (c conditional) test(ctx context.Context, key, condition string) error {
	if condition == "" {
		return nil
	}
	now, err := c.Stat(ctx, key)
	if errors.Is(err, store.ErrNotFound) {
		now.ETag, err = store.Absent, nil
	}
	if err == nil && now.ETag != condition {
		err = fmt.Errorf("%s: write %s: %w", c, key, store.ErrChanged)
	}
	return err
}

func (c conditional) FinishUpload(ctx context.Context, u store.Upload, parts []store.Part, condition string) (store.Object, error) {
	if !c.features.ConditionalUploads && isAboutETag(condition) {
		if err := c.test(ctx, u.Key, condition); err != nil {
			return store.Object{}, err
		}
		condition = ""
	}
	return c.Store.FinishUpload(ctx, u, parts, condition)
}

// untested is a store whose features are not known, of a dataset with run_on. It may refuse all conditions.
type untested struct{ store.Store }

func (s untested) Put(ctx context.Context, w store.Write) (store.Object, error) {
	o, err := s.Store.Put(ctx, w)
	body, again := w.Body.(io.ReaderAt)
	refused := errors.Is(err, store.ErrChanged) || errors.Is(err, store.ErrRejected)
	if w.If == "" || !again || !refused {
		return o, err
	}
	w.Body = io.NewSectionReader(body, 0, w.Size)
	return conditional{Store: s.Store, lease: new(sync.Mutex)}.Put(ctx, w)
}
