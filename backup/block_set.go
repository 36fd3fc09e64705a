package backup

import "math/bits"

// blockSet has a bit for each block of a disk: 1 MiB for 1 TiB. Offsets and lengths are in bytes.
type blockSet []uint64

func newBlockSet(size int64) blockSet { return make(blockSet, size/blockSize/64+1) }

// add adds the blocks that a range touches.
func (s blockSet) add(offset, length int64) {
	for i := offset / blockSize; i*blockSize < offset+length; i++ {
		s[i/64] |= 1 << (i % 64)
	}
}

// any reports whether a range touches a block of the set.
func (s blockSet) any(offset, length int64) bool {
	for i := offset / blockSize; i*blockSize < offset+length; i = (i/64 + 1) * 64 {
		if rest := s[i/64] >> (i % 64); rest != 0 {
			return (i+int64(bits.TrailingZeros64(rest)))*blockSize < offset+length
		}
	}
	return false
}

func (s blockSet) count() (blocks int64) {
	for _, word := range s {
		blocks += int64(bits.OnesCount64(word))
	}
	return blocks
}
