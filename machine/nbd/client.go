package nbd

import (
	"context"
	"errors"
	"fmt"
)

// ErrNoBitmap is the error of an export without the wanted dirty bitmap.
var ErrNoBitmap = errors.New("the export has no such bitmap")

// Client reads a disk. Its methods may be called concurrently.
type Client struct {
	disk *connection
	// bitmap is nil if there is none. A reply has the status of all contexts of its connection, so on the first connection
	// each request for the bitmap would read the metadata of the image.
	bitmap *connection
}

// Dial connects to an export, and to its dirty bitmap unless that is "". When ctx ends, all calls of the client fail.
func Dial(ctx context.Context, socket, export, bitmap string) (_ *Client, err error) {
	c := &Client{}
	c.disk, err = connect(ctx, socket, export, allocation)
	if err == nil && bitmap != "" {
		c.bitmap, err = connect(ctx, socket, export, "qemu:dirty-bitmap:"+bitmap)
		if err != nil {
			c.disk.close()
		}
	}
	if err != nil {
		return nil, fmt.Errorf("open the NBD export %s: %w", export, err)
	}
	return c, nil
}

// Close ends the connections. It returns nil.
func (c *Client) Close() error {
	c.disk.close()
	if c.bitmap != nil {
		c.bitmap.close()
	}
	return nil
}

// Size returns the size of the disk in bytes.
func (c *Client) Size() int64 { return c.disk.size }

// ReadAt reads at most 32 MiB inside of the disk. Concurrent calls do not wait for each other.
func (c *Client) ReadAt(p []byte, offset int64) (int, error) {
	read := &call{offset: offset, data: p}
	err := c.disk.do(cmdRead, int64(len(p)), read)
	if err == nil && read.filled != len(p) {
		err = fmt.Errorf("found %d bytes in the reply", read.filled)
	}
	if err != nil {
		return 0, fmt.Errorf("read %d bytes at %d: %w", len(p), offset, err)
	}
	return len(p), nil
}

// Data passes the extents of a range to found that may have other bytes than zeros, in ascending order.
func (c *Client) Data(offset, length int64, found func(offset, length int64)) error {
	return c.disk.extents(offset, offset+length, stateZero, 0, found)
}

// Dirty passes the extents of the dirty bitmap to found, in ascending order.
func (c *Client) Dirty(found func(offset, length int64)) error {
	if c.bitmap == nil {
		return ErrNoBitmap
	}
	return c.bitmap.extents(0, c.bitmap.size, stateDirty, stateDirty, found)
}

// extents passes the extents to found in which a flag has the wanted value. A reply can cover less than its request, or more.
func (c *connection) extents(at, end int64, flag, wanted uint32, found func(offset, length int64)) error {
	const most = 1<<32 - 1<<21 // aligned to each size of clusters
	for at < end {
		status := &call{offset: at}
		if err := c.do(cmdBlockStatus, min(end-at, most), status); err != nil {
			return fmt.Errorf("read the block status at %d: %w", at, err)
		}
		for rest := status.extents; len(rest) >= 8 && at < end; rest = rest[8:] {
			length := min(int64(order.Uint32(rest)), end-at)
			if length > 0 && order.Uint32(rest[4:])&flag == wanted {
				found(at, length)
			}
			at += length
		}
		if at == status.offset {
			return fmt.Errorf("read the block status at %d: found no extent in the reply", at)
		}
	}
	return nil
}
