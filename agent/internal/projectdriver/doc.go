// Package projectdriver implements the task driver of project runs (package syncjob), and polls
// repositories for the leader.
//
// A project's files are not trusted: Compose and HCL can name any path, and interpolate the
// environment. The driver therefore only fetches the files. This binary then reads them in a container
// that has nothing else of the node, and whose only connection is the task API socket.
//
// The files are kept outside the allocation directory, because they can hold secrets that a user of
// `alloc fs` may not read. For the same reason, the driver does not support exec.
package projectdriver
