package cluster

import (
	"net/netip"
	"slices"
	"strings"
	"time"
)

// Record is what a node says of itself to all others, with no server in between: how it is reached, and the endpoints
// of the services that it runs. A record is replaced, never modified. Its JSON is what RecordParts writes.
type Record struct {
	Node       ID         `json:"-"`
	Name       string     `json:"n,omitzero"`
	Datacenter string     `json:"c,omitzero"`
	Address    netip.Addr `json:"a,omitzero"` // of the node itself: what its name means in the DNS
	RPC        string     `json:"r,omitzero"` // host:port of port 4647
	HTTP       string     `json:"h,omitzero"` // host:port of the API for people's tools, "" if others cannot reach it
	TLS        bool       `json:"t,omitzero"` // HTTP is https
	Server     bool       `json:"s,omitzero"` // keeps the replicated state, or wants to
	Client     bool       `json:"l,omitzero"` // runs allocations
	Version    string     `json:"v,omitzero"` // of the program
	Commands   int        `json:"k,omitzero"` // servers: the newest kind of command in the log that the program understands
	Epoch      uint64     `json:"e,omitzero"` // servers: how often the cluster was re-formed after a lost quorum, as far as the server knows
	Restarting bool       `json:"b,omitzero"` // it said that it ends now and will be back soon
	Left       bool       `json:"x,omitzero"` // it said that it leaves for good
	Unreached  bool       `json:"u,omitzero"` // no other node reaches it at RPC
	Unheard    bool       `json:"m,omitzero"` // packets of gossip pass neither to it nor from it, though streams do
	Behind     netip.Addr `json:"o,omitzero"` // the address of a router that it is behind, if any: nobody connects to it but servers, by connections that it made, and others through them
	Ingress    netip.Addr `json:"f,omitzero"` // where it serves people outside; the zero value if it does not
	Index      uint64     `json:"i,omitzero"` // servers: of the state that Down is from
	Tunnel     *Tunnel    `json:"w,omitzero"` // nil unless its allocations have, or had just now, networks of their own
	Down       []ID       `json:"-"`          // servers: nodes that the leader has decided to be down
	Endpoints  []Endpoint `json:"-"`

	// HoldsVirtualIP is set while Ingress is a virtual IP that this node holds.
	HoldsVirtualIP bool `json:"vh,omitzero"`
	// YieldsVirtualIP is this node's MAC address while it is drained. Another ingress node that finds
	// the virtual IP at that MAC address takes it over.
	YieldsVirtualIP string `json:"vy,omitzero"`
}

// Endpoint is one address of a service on a node, be its checks passing or not.
type Endpoint struct {
	Alloc     ID         `json:"-"`
	Namespace string     `json:"-"`
	Service   string     `json:"s"`
	Tags      []string   `json:"t,omitempty"`
	Address   netip.Addr `json:"a,omitzero"`
	Port      uint16     `json:"p,omitzero"`
	Passing   bool       `json:"o,omitzero"`
	// Inner is where it listens in a network of its allocation's own: zero if it has none. With port 0 it does not listen, and calls others from there.
	Inner netip.AddrPort `json:"i,omitzero"`
	// Secondary marks a further port that the allocation registers under the same service name.
	Secondary bool `json:"2,omitzero"`
	// Outside says whose service it is, where that asks for a way in from outside. Nil: it does not, or its node is of a version that does not say it.
	Outside *Outside `json:"x,omitempty"`
}

// Outside is the group of a service that an ingress serves.
type Outside struct {
	Job   string `json:"j"`
	Group string `json:"g"`
	Age   uint64 `json:"c"` // when its job came, by the index of the state: of two that want the same name the older one has it
	// To is the port inside of a container that the endpoint's leads to, where the job says it and the instance has no network of its own. Tags may name it.
	To uint16 `json:"t,omitempty"`
}

// ingressTagPrefixes begin the tags by which services ask for a way in.
var ingressTagPrefixes = []string{"traefik.", "urlprefix-", "ingress."}

// AsksOutside reports whether tags of a service are for an ingress.
func AsksOutside(tags []string) bool {
	return slices.ContainsFunc(tags, func(tag string) bool {
		tag = lowerASCII(strings.TrimSpace(tag))
		return slices.ContainsFunc(ingressTagPrefixes, func(begin string) bool { return strings.HasPrefix(tag, begin) })
	})
}

// MemberState is whether gossip has a node.
type MemberState uint8

// The states of members.
const (
	MemberAlive MemberState = iota + 1
	MemberDead              // it does not answer; it may come back
	MemberLeft              // it said goodbye
)

// Member is a node as gossip knows it: what it said of itself last, and whether it is there.
type Member struct {
	Record
	State MemberState
	Since time.Time // when State became so; by a clock that does not jump, where this process has seen it
}
