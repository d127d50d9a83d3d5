// Package state is the replicated state store of the servers. Commands change it one Raft log entry
// at a time, identically on every server. Readers use snapshots, which are immutable and cost
// nothing to take.
//
// A Store has one writer, the Raft state machine, and any number of readers. The writer applies an
// entry to its working copy, which shares all unchanged parts with the readers' snapshots, and
// publishes the result through one atomic pointer. Apply is deterministic: it uses no clock,
// randomness or map order. It compares and stores, and leaves decisions to the proposer of the
// command.
//
// Every allocation has a slot, a number embedded in its ID, so that a lookup needs no index; see
// allocTable. Nodes and jobs list the slots of their allocations. Other objects are few and are
// stored in ordered trees.
//
// A [Fork] is a private copy of a snapshot that accepts commands, for predictions.
//
// Returned objects (jobs, allocations, nodes and so on) are shared by all readers and must not be
// modified.
//
// Saved snapshots ([Snapshot.Persist]) and commands are written in the oldest format that can
// express them, so that older servers can read them. An entry from a newer release halts the store
// at the previous index ([Store.Apply]).
package state
