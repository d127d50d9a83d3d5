// This file implements the authentication of callers by their account on the host.

package web

import (
	"context"
	"net"
	"net/http"
	"strings"
	"sync"
)

// HostIdentity is a caller's identity on the host whose agent it called, independent of any token.
type HostIdentity struct {
	Standing HostRole
	Name     string // the local user name, or the address of a Remote caller; "" if unknown
}

// HostRole is a caller's role on the host whose agent it called.
type HostRole byte

// The roles. Callers are [Unidentified], that is unidentified, on agents that predate access
// control and in tests.
const (
	Unidentified HostRole = iota
	Operator              // administers the host
	User                  // another local account, or a task's process
	Remote                // calls from another host
)

var hostRoleNames = []string{"", "operator", "user", "remote"}

// RemoteIdentity returns the identity of a remote caller at host:port.
func RemoteIdentity(address string) HostIdentity {
	host, _, _ := net.SplitHostPort(address)
	return HostIdentity{Standing: Remote, Name: host}
}

type hostIdentityKey struct{}

// WithHostIdentity returns a context whose requests have the host identity that identify returns.
// identify is called at most once, and only when needed.
func WithHostIdentity(ctx context.Context, identify func() HostIdentity) context.Context {
	return context.WithValue(ctx, hostIdentityKey{}, sync.OnceValue(identify))
}

// hostIdentityOf returns the host identity of a request that no node forwarded.
func hostIdentityOf(hr *http.Request) HostIdentity {
	if identify, ok := hr.Context().Value(hostIdentityKey{}).(func() HostIdentity); ok {
		return identify()
	}
	return HostIdentity{}
}

// String returns the identity in its header format.
func (i HostIdentity) String() string {
	return strings.TrimSpace(hostRoleNames[i.Standing] + " " + i.Name)
}

// setHeader records the identity in a forwarded request.
func (i HostIdentity) setHeader(header http.Header) {
	if i.Standing != Unidentified {
		header.Set(headerHostIdentity, i.String())
	}
}

// parseHostIdentity parses the output of HostIdentity.String.
func parseHostIdentity(text string) HostIdentity {
	role, name, _ := strings.Cut(text, " ")
	for i, word := range hostRoleNames {
		if word == role {
			return HostIdentity{Standing: HostRole(i), Name: name}
		}
	}
	return HostIdentity{Standing: Remote} // a role from a newer node: assume the least privilege
}
