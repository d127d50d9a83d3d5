// Package replicas is the servers' policy for replicated volumes: where replicas go, and when to fail
// over, switch over and rebuild. It is pure. Each function reads a state snapshot and returns changed
// copies of volumes, which [Command] turns into one compare-and-set.
//
// The policy only makes requests. Package arbiter decides whether a node may carry them out, so a
// wrong or late decision here costs availability, never data.
//
// # The path of a failover
//
// A replicated volume has a record in Raft (cluster.Replication). The leader only requests changes;
// the nodes make them by compare-and-set. internal/storage/arbiter lists the rules.
//
//  1. The primary's node fails. If it is only isolated, DRBD suspends its I/O and calls a handler,
//     which refuses to continue because the node has no permit (agent/internal/storage/drbd).
//  2. The leader marks the node down, and the secondary reports that it has lost its peer.
//     replicas.Round.Decide stores a failover request for all volumes that are used together.
//  3. On the secondary's node, the controller (agent/internal/storage/replica) follows
//     arbiter.Decide: it disconnects, and proposes a claim. arbiter.Apply makes it the primary and
//     excludes the old one, unless the record has changed meanwhile.
//  4. The controller writes its permit, promotes the replica and mounts it. The scheduler replaces
//     the lost allocations on the volume's new node, where their tasks wait for the mount.
//  5. When the old node reads the record, it kills the tasks, fails their pending I/O, and
//     reconnects as the secondary. After the resynchronization, the primary gives up its permit and
//     readmits it.
//
// If the secondary fails instead, the primary makes the claim of step 3, and resumes I/O.
package replicas
