// Package replica runs a node's replicas of replicated volumes. Each has a controller: a serial loop
// that observes DRBD and carries out what internal/storage/arbiter decides. The loop never touches the
// replicated file system, which blocks while DRBD is suspended. Background jobs do that.
//
//	volumes/replicas/REPLICA/replica.json	see metadata
//	volumes/replicas/REPLICA/disk.img	the storage, unless it is a block device
//
// Releases without replication ignore that directory, because its name is not a volume ID.
//
// The replicated file system is a store of package agent/volume with a single volume. So its metadata,
// such as the mark of an unfinished restore, fails over with its data.
package replica
