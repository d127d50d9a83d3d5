//go:build !linux

package work

import "net/http"

// registerBackupTests adds no routes, because a test restore needs a network namespace.
func (n *Node) registerBackupTests(*http.ServeMux) {}
