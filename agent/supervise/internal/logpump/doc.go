// Package logpump collects task logs: it moves output from pipes and terminals into rotated log
// files, on one goroutine for all tasks. It is empty on systems other than Linux.
package logpump
