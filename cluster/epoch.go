package cluster

// epochShift splits a cluster epoch. The epoch starts at 0 and changes each time the cluster is
// recovered from one server's state after losing quorum; the greater epoch is the valid one. The
// upper half is a counter. The lower half is random, so that two partitioned servers that are both
// recovered do not mistake each other's state for their own.
const epochShift = 32

// NextEpoch returns an epoch greater than the newest known one.
func NextEpoch(newest uint64, random uint32) uint64 {
	return (newest>>epochShift+1)<<epochShift | uint64(random)
}

// EpochNumber returns the epoch for display: the number of recoveries.
func EpochNumber(epoch uint64) uint64 { return epoch >> epochShift }
