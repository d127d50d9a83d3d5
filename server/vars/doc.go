// Package vars stores variables in the state, encrypted at rest, and implements their locks.
//
// Items are encrypted with a data key before they enter the Raft log, and the data key is encrypted
// with the cluster's CA key. A server can therefore read them, but a copy of its disk, a snapshot
// or the log cannot. Both are stored under metadata keys, which servers of every release preserve.
package vars
