package store

import (
	"io"
	"io/fs"
	"sync"
)

// lend returns a reader for the body of a request. After release has returned, r is not used any more.
//
// Package http may still read a body after the response has arrived, while the caller already closes
// its file or reuses its buffer. The reader has no Close method, because minio-go would call it.
func lend(r io.Reader) (body io.Reader, release func()) {
	b := &lentBody{r: r}
	if _, ok := r.(io.Seeker); ok {
		return seekableBody{b}, b.release
	}
	return b, b.release
}

type lentBody struct {
	mu sync.Mutex
	r  io.Reader // nil after the release
}

func (b *lentBody) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.r == nil {
		return 0, fs.ErrClosed
	}
	return b.r.Read(p)
}

func (b *lentBody) release() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.r = nil
}

// seekableBody is a body that minio-go can send again.
type seekableBody struct{ *lentBody }

func (b seekableBody) Seek(offset int64, whence int) (int64, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.r == nil {
		return 0, fs.ErrClosed
	}
	return b.r.(io.Seeker).Seek(offset, whence)
}
