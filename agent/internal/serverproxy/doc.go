// Package serverproxy is the API of a node that is not a server. It answers the agent's own routes
// and forwards all other requests to a server, with failover.
package serverproxy
