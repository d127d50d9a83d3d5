package cluster

import (
	"net/netip"
	"slices"
	"strings"
	"time"
)

// Record is the node metadata that each node gossips to all others, without involving a server: its
// addresses and its service endpoints. A record is immutable. RecordParts produces its JSON.
type Record struct {
	Node       ID         `json:"-"`
	Name       string     `json:"n,omitzero"`
	Datacenter string     `json:"c,omitzero"`
	Address    netip.Addr `json:"a,omitzero"` // the address that the node's DNS name resolves to
	RPC        string     `json:"r,omitzero"` // host:port of the RPC port, 4647 by default
	HTTP       string     `json:"h,omitzero"` // host:port of the API; "" if other hosts cannot reach it
	TLS        bool       `json:"t,omitzero"` // the API uses HTTPS
	Server     bool       `json:"s,omitzero"` // holds the replicated state, or is about to
	Client     bool       `json:"l,omitzero"` // runs allocations
	Version    string     `json:"v,omitzero"` // of the binary
	Commands   int        `json:"k,omitzero"` // servers: the newest Raft command kind that the binary supports
	Epoch      uint64     `json:"e,omitzero"` // servers: the newest cluster epoch that it knows
	Restarting bool       `json:"b,omitzero"` // it announced a restart
	Left       bool       `json:"x,omitzero"` // it announced that it leaves permanently
	Unreached  bool       `json:"u,omitzero"` // no other node can connect to RPC
	Unheard    bool       `json:"m,omitzero"` // gossip over UDP fails in both directions, but TCP works
	// its public address if it is behind NAT; it is then reached only through its connections to
	// the servers
	Behind    netip.Addr `json:"o,omitzero"`
	Ingress   netip.Addr `json:"f,omitzero"` // the address on which it serves external clients, if any
	Index     uint64     `json:"i,omitzero"` // servers: the state index that Down is from
	Tunnel    *Tunnel    `json:"w,omitzero"` // nil unless it has, or just had, allocations in bridge networks
	Down      []ID       `json:"-"`          // servers: the nodes that the leader has marked down
	Endpoints []Endpoint `json:"-"`

	// NetworkEndpoints are the memberships of its allocations in named networks.
	NetworkEndpoints []NetworkEndpoint `json:"-"`
	// Faults are what it observes on its host, in no particular order.
	Faults []NodeFault `json:"-"`

	// HoldsVirtualIP is set while Ingress is a virtual IP that this node holds.
	HoldsVirtualIP bool `json:"vh,omitzero"`
	// YieldsVirtualIP is this node's MAC address while it is drained. Another ingress node that finds
	// the virtual IP at that MAC address takes it over.
	YieldsVirtualIP string `json:"vy,omitzero"`
}

// Endpoint is one address of a service on a node, healthy or not. It omits the service's meta, which
// can be large and which only the servers are asked for.
type Endpoint struct {
	Alloc     ID         `json:"-"`
	Namespace string     `json:"-"`
	Service   string     `json:"s"`
	Tags      []string   `json:"t,omitempty"`
	Address   netip.Addr `json:"a,omitzero"`
	Port      uint16     `json:"p,omitzero"`
	Passing   bool       `json:"o,omitzero"`
	// Weight is the weight in SRV records. 0 stands for 1, the default, and is what nodes of older
	// versions send.
	Weight uint16 `json:"w,omitzero"`
	// Inner is the address in the allocation's own network, or zero if it has none. Port 0 means
	// that the service only makes outgoing connections.
	Inner netip.AddrPort `json:"i,omitzero"`
	// Secondary marks a further port that the allocation registers under the same service name.
	Secondary bool `json:"2,omitzero"`
	// Outside identifies the service's group if it has ingress tags. It is nil otherwise, and from
	// nodes of older versions.
	Outside *IngressTarget `json:"x,omitempty"`
}

// IngressTarget identifies the task group of a service that the ingress routes to.
type IngressTarget struct {
	Job   string `json:"j"`
	Group string `json:"g"`
	Age   uint64 `json:"c"` // the job's CreateIndex; the older job wins a conflict over a name
	// To is the container port that the endpoint maps to, if the job sets it and the allocation
	// uses the host's network. Tags can refer to it.
	To uint16 `json:"t,omitempty"`
}

// ingressTagPrefixes start the tags that configure ingress routes.
var ingressTagPrefixes = []string{"traefik.", "urlprefix-", "ingress."}

// HasIngressTags reports whether a service's tags configure an ingress route.
func HasIngressTags(tags []string) bool {
	return slices.ContainsFunc(tags, func(tag string) bool {
		tag = lowerASCII(strings.TrimSpace(tag))
		return slices.ContainsFunc(ingressTagPrefixes, func(begin string) bool { return strings.HasPrefix(tag, begin) })
	})
}

// MemberState is a node's liveness in gossip.
type MemberState uint8

// Member states.
const (
	MemberAlive MemberState = iota + 1
	MemberDead              // it does not respond, but may return
	MemberLeft              // it left gracefully
)

// Member is a node as seen by gossip: its latest record and its liveness.
type Member struct {
	Record
	State MemberState
	Since time.Time // when State last changed; monotonic if this process observed the change
}
