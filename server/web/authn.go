// This file implements authentication: it identifies the caller from its certificate, token and
// headers.

package web

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"net/http"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/pki"
)

// Internal headers between nodes. They are trusted only with a cluster certificate. Every node that
// forwards a request rewrites them, so values that a user sets are never forwarded.
const (
	internalHeaderPrefix = "X-Cluster-"          // common to all of them
	headerForwarded      = "X-Cluster-Forwarded" // set by servers: forwardFinal or forwardRelay
	// set by servers: the calling node, or the client that a user called; absent for users at a
	// server
	headerCaller       = "X-Cluster-Caller"
	headerUser         = "X-Cluster-Person"  // the caller is a user, not the forwarding node
	headerHostIdentity = "X-Cluster-Visitor" // the user's identity on the host of the first agent
	headerNode         = "X-Cluster-Node"    // set by servers: the node whose agent must handle the request
)

// Caller identifies the sender of a request: a node acting for itself, or a user.
//
// A certificate authenticates a node, never a user. A request on port 4647 is therefore the node's
// own, unless a header marks it as a user's. It then has the user's permissions and none of the
// node's. The mark only removes privileges, so forging it gains nothing. Only a server's
// certificate can mark a request as already forwarded.
type Caller struct {
	Node   cluster.ID // the calling node, by certificate or in-process; zero for a user
	Server bool       // Node is a server
	Via    cluster.ID // the client whose agent forwarded a user's request; zero if the user called a server
	By     cluster.ID // the server that forwarded the request; zero if none did
	Token  string     // the user's token
	// Visitor is the user's identity on the host that first received the request: this host, that
	// of Via, or that of a server before By.
	Visitor HostIdentity
}

type callerKey struct{}

// AsNode returns a context whose requests are authenticated as the node. It is for an agent in the
// server's own process.
func AsNode(ctx context.Context, node cluster.ID) context.Context {
	return context.WithValue(ctx, callerKey{}, Caller{Node: node})
}

// asServer returns a context whose in-process requests are authenticated as the server.
func asServer(ctx context.Context, id cluster.ID) context.Context {
	return context.WithValue(ctx, callerKey{}, Caller{Node: id, Server: true})
}

// callerOf identifies the sender of a request. A certificate authenticates its own node, or a user
// if the request is marked so, which never adds privileges. A server's certificate also vouches for
// the callers whose requests it forwards.
func callerOf(hr *http.Request) Caller {
	if caller, ok := hr.Context().Value(callerKey{}).(Caller); ok {
		return caller
	}
	caller := Caller{Token: tokenFromHeader(hr.Header)}
	if hr.TLS == nil || len(hr.TLS.PeerCertificates) == 0 {
		caller.Visitor = hostIdentityOf(hr)
		return caller
	}
	id, role, ok := pki.Identity(hr.TLS.PeerCertificates[0])
	if !ok {
		return caller
	}
	server := role == pki.RoleServer
	if server && hr.Header.Get(headerForwarded) != "" {
		caller.By = id
		id, _ = cluster.ParseID(hr.Header.Get(headerCaller))
		server = id == caller.By // the forwarding server is itself the caller
	}
	if id.IsZero() || hr.Header.Get(headerUser) != "" {
		caller.Via, caller.Visitor = id, parseHostIdentity(hr.Header.Get(headerHostIdentity))
		return caller
	}
	return Caller{Node: id, Server: server, By: caller.By}
}

func tokenFromHeader(header http.Header) string {
	if token := header.Get(api.HeaderToken); token != "" {
		return token
	}
	bearer, _ := strings.CutPrefix(header.Get("Authorization"), "Bearer ")
	return strings.TrimSpace(bearer)
}

// originNode returns the calling node, or the client that a user called. It is zero for users at a
// server.
func (c Caller) originNode() cluster.ID { return cmp.Or(c.Node, c.Via) }

// setForwardHeaders records the caller in the headers of a request that a server forwards.
func (c Caller) setForwardHeaders(header http.Header) {
	stripInternalHeaders(header)
	header.Set(headerForwarded, forwardFinal)
	if id := c.originNode(); !id.IsZero() {
		header.Set(headerCaller, id.String())
	}
	if c.Node.IsZero() {
		header.Set(headerUser, "1")
		c.Visitor.setHeader(header)
	}
}

// stripInternalHeaders removes the headers between nodes. It keeps the backup passphrase, which has
// the same prefix but comes from the caller.
func stripInternalHeaders(header http.Header) {
	maps.DeleteFunc(header, func(name string, _ []string) bool {
		return strings.HasPrefix(name, internalHeaderPrefix) && name != api.HeaderPassphrase
	})
}

// internalPathPrefix starts the paths that only nodes and servers may call.
const internalPathPrefix = "/v1/internal/"

// PrepareForward returns the request that a client agent forwards to a server with its certificate. A
// user's request is marked, so that it does not get the node's privileges. Users are denied
// internal paths, because every process on the host can reach the agent.
func PrepareForward(hr *http.Request) (*http.Request, error) {
	person := callerOf(hr).Node.IsZero()
	if person && strings.HasPrefix(hr.URL.Path, internalPathPrefix) {
		return nil, cluster.Errorf(cluster.CodeForbidden, "Permission denied: only nodes may request paths that start with %s", internalPathPrefix)
	}
	out := hr.Clone(hr.Context())
	stripInternalHeaders(out.Header)
	if person {
		out.Header.Set(headerUser, "1")
		hostIdentityOf(hr).setHeader(out.Header)
	}
	return withRequestID(out), nil
}

// maxRequestID is the maximum length of a request ID. Longer IDs are not used.
const maxRequestID = 128

// withRequestID adds a request ID to a write that has no usable one, so that retries are
// idempotent.
func withRequestID(hr *http.Request) *http.Request {
	if id := hr.Header.Get(api.HeaderRequestID); hr.Method == http.MethodGet || id != "" && len(id) <= maxRequestID {
		return hr
	}
	out := hr.Clone(hr.Context())
	out.Header.Set(api.HeaderRequestID, rand.Text())
	return out
}
