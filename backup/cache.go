package backup

import (
	"context"
	"sync"
)

// cache fetches each value once, and keeps the latest values. It keeps no errors.
type cache[K comparable, V any] struct {
	limit int

	mu     sync.Mutex
	values map[K]*promise[V]
	order  []K // the oldest first
}

// promise is a value that is being fetched until done is closed.
type promise[V any] struct {
	done  chan struct{}
	value V
	err   error
}

func (p *promise[V]) wait(ctx context.Context) (none V, _ error) {
	select {
	case <-p.done:
		return p.value, p.err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

func (p *promise[V]) ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// get calls start unless it has the value. start must not wait, and done must be called once.
func (c *cache[K, V]) get(key K, start func(done func(V, error))) *promise[V] {
	c.mu.Lock()
	defer c.mu.Unlock()
	p, known := c.values[key]
	if known && (!p.ended() || p.err == nil) {
		return p
	}
	if c.values == nil {
		c.values = map[K]*promise[V]{}
	}
	if !known {
		c.order = append(c.order, key)
		if len(c.order) > c.limit {
			delete(c.values, c.order[0])
			c.order = c.order[1:]
		}
	}
	p = &promise[V]{done: make(chan struct{})}
	c.values[key] = p
	start(func(value V, err error) {
		p.value, p.err = value, err
		close(p.done)
	})
	return p
}

// peek returns a value that has arrived.
func (c *cache[K, V]) peek(key K) (none V, there bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.values[key]; p != nil && p.ended() && p.err == nil {
		return p.value, true
	}
	return none, false
}
