// Package web implements a server's HTTP API, and the port on which new nodes join the cluster.
//
// It uses the server only through the small interfaces that it declares, so client agents and tests
// can supply an implementation without Raft.
//
// Every request passes the same steps once: routing, authentication of the caller, authorization by
// the kind of caller, forwarding to the leader or to a node, authorization by ACL, and the handler.
// Reads also get blocking queries, filters and pagination; writes get an audit entry and a request
// ID that makes retries idempotent. The handlers are grouped in one file per resource.
package web
