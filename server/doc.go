// Package server implements the cluster's servers: Raft replication of the state, leader election,
// node liveness, Raft membership, the certificate authority (CA), backups and recovery. Package
// planner does the leader's scheduling work, and package web serves the API.
//
// A Server is opened on its directory and then runs until its context is done. All leader work
// happens inside one call, leaderLoop, under a context that is canceled when leadership is lost.
// Nothing that the leader holds in memory needs to survive that.
//
// Server owns the Raft node and delegates to five components: livenessTracker (heartbeats and
// failure detection), autopilot (Raft membership), recoveryManager (epochs and quorum loss),
// backupManager, and caManager (joining, certificates and keys). None of them holds the Server.
package server
