package web

import (
	"context"
	"net"
	"net/http"
	"strings"
	"sync"
)

// Visitor is who asks the agent of a machine without a token, as that agent sees it.
type Visitor struct {
	Standing Standing
	Name     string // of the user on that machine, or the address of one who is Remote; "" if nobody knows
}

// Standing is what a visitor is to the machine.
type Standing byte

// The standings. Nobody looked at who came before there was access control, and in tests.
const (
	Unseen   Standing = iota
	Operator          // looks after the machine
	User              // has an account there, or is a task's process
	Remote            // asks from another machine
)

var hostRoleNames = []string{"", "operator", "user", "remote"}

// RemoteVisitor is who asks from another machine, at host:port.
func RemoteVisitor(address string) Visitor {
	host, _, _ := net.SplitHostPort(address)
	return Visitor{Standing: Remote, Name: host}
}

type hostIdentityKey struct{}

// AsVisitor makes requests with this context come from the visitor. who is called once, and only if a request asks.
func AsVisitor(ctx context.Context, identify func() Visitor) context.Context {
	return context.WithValue(ctx, hostIdentityKey{}, sync.OnceValue(identify))
}

// hostIdentityOf is who sent a request that no node passed on.
func hostIdentityOf(hr *http.Request) Visitor {
	if identify, ok := hr.Context().Value(hostIdentityKey{}).(func() Visitor); ok {
		return identify()
	}
	return Visitor{}
}

// String is the visitor as a header says it.
func (v Visitor) String() string { return strings.TrimSpace(hostRoleNames[v.Standing] + " " + v.Name) }

// setHeader says in a request that is passed on who the visitor is.
func (v Visitor) setHeader(header http.Header) {
	if v.Standing != Unseen {
		header.Set(headerHostIdentity, v.String())
	}
}

// parseHostIdentity reads what String has written.
func parseHostIdentity(text string) Visitor {
	role, name, _ := strings.Cut(text, " ")
	for i, word := range hostRoleNames {
		if word == role {
			return Visitor{Standing: Standing(i), Name: name}
		}
	}
	return Visitor{Standing: Remote} // a newer node's word for somebody: less cannot be wrong
}
