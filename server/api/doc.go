// Package api defines the HTTP API and its Go client: the route table, and the request and response
// types that are not in package cluster.
//
// Paths, field names and error messages are compatible with Nomad clients.
package api
