package web

import (
	"cmp"
	"context"
	"crypto/rand"
	"net/http"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/pki"
)

// Headers between nodes. They mean something from a certificate of the cluster alone, and whoever passes a request on writes them
// anew: what a person outside sets is never passed on.
const (
	internalHeaderPrefix = "X-Cluster-"          // begins all of them
	headerForwarded      = "X-Cluster-Forwarded" // by servers: how the request came, forwarded or aside
	headerCaller         = "X-Cluster-Caller"    // by servers: the node that asks, or through which a person does; absent for people at a server
	headerUser           = "X-Cluster-Person"    // a person asks, not the node that passes it on
	headerHostIdentity   = "X-Cluster-Visitor"   // who the person is to the machine whose agent was asked
	headerNode           = "X-Cluster-Node"      // by servers: the node whose agent is to answer, which runs what the request is about
)

// Caller is who sent a request: a node for itself, or a person.
//
// A certificate speaks for its node and no person. So a request on port 4647 is the node's own, or bears the mark that
// a person asks, and then may do what people may and nothing that is a node's. The mark gives less, never more: who
// forges it gains nothing. Whether a request was forwarded already counts from servers' certificates alone.
type Caller struct {
	Node   cluster.ID // that asks for itself, by its certificate or from within its process; zero: a person asks
	Server bool       // Node is a server
	Via    cluster.ID // the client whose agent passes on what the person asks; zero: the person asks at a server
	By     cluster.ID // the server that sent the request on; zero: nobody did
	Token  string     // of a person
	// Visitor is the person as the machine that was asked sees him: this one, that of Via, or that of a server before By.
	Visitor Visitor
}

type callerKey struct{}

// AsNode makes requests with this context come from the node: for an agent in the server's own process.
func AsNode(ctx context.Context, node cluster.ID) context.Context {
	return context.WithValue(ctx, callerKey{}, Caller{Node: node})
}

// asServer makes requests with this context come from the server: for its own work in this process.
func asServer(ctx context.Context, id cluster.ID) context.Context {
	return context.WithValue(ctx, callerKey{}, Caller{Node: id, Server: true})
}

// callerOf is who sent the request. A certificate speaks for its own node, or for a person, if it says so: that gives the request
// less, never more. A server's speaks also for those whose requests it forwards.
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
		server = id == caller.By // it speaks for itself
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

// originNode is the node that asks, or through which a person does; zero for people at a server.
func (c Caller) originNode() cluster.ID { return cmp.Or(c.Node, c.Via) }

// setForwardHeaders writes into the header of a request that a server forwards who asks.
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

// stripInternalHeaders removes what means something between nodes alone. The passphrase of a backup is called like that, and is the caller's.
func stripInternalHeaders(header http.Header) {
	for name := range header {
		if strings.HasPrefix(name, internalHeaderPrefix) && name != api.HeaderPassphrase {
			delete(header, name)
		}
	}
}

// internalPathPrefix begins the paths that are for nodes and servers alone.
const internalPathPrefix = "/v1/internal/"

// PassOn is the request as an agent that is no server sends it to one, with its certificate. What a person asks is marked as that,
// so that it is not the node that asks; and what is for nodes alone is refused, because anybody on the machine can reach the agent.
func PassOn(hr *http.Request) (*http.Request, error) {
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

// maxRequestID is the length of the longest ID of a request that is kept.
const maxRequestID = 128

// withRequestID is the request with an ID of its own, if it may change something: then repeating it does no harm.
func withRequestID(hr *http.Request) *http.Request {
	if id := hr.Header.Get(api.HeaderRequestID); hr.Method == http.MethodGet || id != "" && len(id) <= maxRequestID {
		return hr
	}
	out := hr.Clone(hr.Context())
	out.Header.Set(api.HeaderRequestID, rand.Text())
	return out
}
