package supervise

import "context"

// Map returns the result of f for each item, with at most limit calls at a time.
func Map[T, R any](ctx context.Context, limit int, items []T, f func(T) R) []R {
	results := make([]R, len(items))
	all, _ := WithContext(ctx)
	all.SetLimit(limit)
	for i, item := range items {
		all.Go(func() error { results[i] = f(item); return nil })
	}
	_ = all.Wait() // no goroutine returns an error
	return results
}
