// Package taskapi serves the HTTP API to tasks, on a Unix socket in each task's secrets directory.
//
// The socket reaches the API from any network mode and needs no TLS. It grants nothing by itself:
// every request needs a token, usually the task's workload identity, even if the cluster does not
// require authentication.
package taskapi
