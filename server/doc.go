// Package server is what servers do: keep the state by Raft, and know who belongs to the cluster, who lives and who
// leads. Package planner does the leader's part about work, package web answers the API.
//
// A Server is opened on its directory and then runs until its context ends. Everything it does as leader happens inside
// one call (lead) under a context that ends with leadership; nothing it holds in memory must survive that.
//
// Where things are:
//
//	server                          Server itself
//	raft, patient, pipeline, stream Raft, and its way to other servers
//	keptlog, keptsnapshots, logfile Raft's files, also on a disk that cannot be written
//	commit                          the way into the log
//	leader                          a term of leadership
//	voters                          Raft's configuration: who has a seat, and who votes
//	vigil, leases, pass             which nodes live, and what that is found out by
//	nodes, absent, reports          what follows for nodes, and what they say
//	trust, join                     the authority; tokens and members
//	keys, signing                   the gossip's keys, and those for tokens of tasks
//	epoch, progress, recover        which history is valid, and how a lost quorum is overcome
//	leave, departed                 servers and nodes that go for good
//	legible, adopt                  clusters with servers of several versions
package server
