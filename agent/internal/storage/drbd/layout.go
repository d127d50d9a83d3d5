// This file locates DRBD's internal metadata: a bitmap, the activity log and a superblock, in that
// order at the end of the storage.

package drbd

import (
	"crypto/sha256"
	"encoding/binary"
	"math/bits"

	"github.com/cluster/cluster/cluster"
)

const (
	blockSize = 4096
	// trailerSize covers the activity log and the superblock.
	trailerSize = 9 * blockSize

	deviceUUIDOffset = 40 // in the superblock
	flagsOffset      = 56
	consistentFlag   = 1 // MDF_CONSISTENT
	activityLogMagic = 0x69cb65a2
)

// metadataBytes is an upper limit for the metadata of a volume with that capacity.
func metadataBytes(capacity int64) int64 { return capacity>>14 + 1<<20 }

// fileBytes returns the size of the file for a capacity. Sizes are so far apart that metadata which
// moves to a larger one never overwrites its previous location.
func fileBytes(capacity int64) int64 {
	step := int64(1) << bits.Len64(uint64(metadataBytes(capacity)))
	return (capacity + metadataBytes(capacity) + step - 1) / step * step
}

// dataBytes returns exactly how much of storage with that size DRBD can mirror.
func dataBytes(size int64) int64 {
	const bytesPerBitmapBlock = blockSize * 8 * blockSize // one bit per block
	return size - (size+bytesPerBitmapBlock-1)/bytesPerBitmapBlock*blockSize - trailerSize
}

// deviceUUID identifies a replica in the superblock. DRBD keeps it, and never sends it to the peer.
func deviceUUID(replica cluster.ID) uint64 {
	sum := sha256.Sum256(replica[:])
	return binary.BigEndian.Uint64(sum[:]) | 1
}

// inspectTrailer reports whether the last trailerSize bytes of some storage are the replica's, and
// whether their activity log is written. When DRBD moves its metadata, it writes the superblock first.
func inspectTrailer(trailer []byte, replica cluster.ID) (owned, complete bool) {
	owned = binary.BigEndian.Uint64(trailer[trailerSize-blockSize+deviceUUIDOffset:]) == deviceUUID(replica)
	complete = owned
	for offset := 0; offset < trailerSize-blockSize; offset += blockSize {
		complete = complete && binary.BigEndian.Uint32(trailer[offset:]) == activityLogMagic
	}
	return owned, complete
}
