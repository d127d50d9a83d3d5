// This file implements the authentication of callers by their account on the host.

package web

import (
	"context"
	"net"
	"net/http"
	"strings"
	"sync"
)

// Visitor is a caller's identity on the host whose agent it called, independent of any token.
type Visitor struct {
	Standing Standing
	Name     string // the local user name, or the address of a Remote caller; "" if unknown
}

// Standing is a caller's role on the host whose agent it called.
type Standing byte

// The roles. Callers are [Unseen], that is unidentified, on agents that predate access control and
// in tests.
const (
	Unseen   Standing = iota
	Operator          // administers the host
	User              // another local account, or a task's process
	Remote            // calls from another host
)

var hostRoleNames = []string{"", "operator", "user", "remote"}

// RemoteVisitor returns the identity of a remote caller at host:port.
func RemoteVisitor(address string) Visitor {
	host, _, _ := net.SplitHostPort(address)
	return Visitor{Standing: Remote, Name: host}
}

type hostIdentityKey struct{}

// AsVisitor returns a context whose requests have the host identity that identify returns. identify
// is called at most once, and only when needed.
func AsVisitor(ctx context.Context, identify func() Visitor) context.Context {
	return context.WithValue(ctx, hostIdentityKey{}, sync.OnceValue(identify))
}

// hostIdentityOf returns the host identity of a request that no node forwarded.
func hostIdentityOf(hr *http.Request) Visitor {
	if identify, ok := hr.Context().Value(hostIdentityKey{}).(func() Visitor); ok {
		return identify()
	}
	return Visitor{}
}

// String returns the identity in its header format.
func (v Visitor) String() string { return strings.TrimSpace(hostRoleNames[v.Standing] + " " + v.Name) }

// setHeader records the identity in a forwarded request.
func (v Visitor) setHeader(header http.Header) {
	if v.Standing != Unseen {
		header.Set(headerHostIdentity, v.String())
	}
}

// parseHostIdentity parses the output of Visitor.String.
func parseHostIdentity(text string) Visitor {
	role, name, _ := strings.Cut(text, " ")
	for i, word := range hostRoleNames {
		if word == role {
			return Visitor{Standing: Standing(i), Name: name}
		}
	}
	return Visitor{Standing: Remote} // a role from a newer node: assume the least privilege
}
