// Package raftstore stores a server's Raft log and snapshots on disk. The stores stay readable on a
// full or read-only disk, and resume writing when it recovers. The log file is checked for
// corruption before it is opened.
package raftstore
