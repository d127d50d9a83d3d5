package ingress

import (
	"net/netip"

	"github.com/cluster/cluster/cluster/route"
)

// Feed is all that an ingress serves. Each one replaces the one before.
type Feed struct {
	Entries      []Entry
	Table        route.Table
	Certificates []route.Certificate `json:",omitempty"`
	Challenges   []route.Challenge   `json:",omitempty"`
	// Ordering are the names whose first certificates are being got now: clients wait a moment for those, and for no others.
	Ordering []string `json:",omitempty"`
	// Signed are the domains whose names get a certificate as soon as a client asks for one that a rule with HostRegexp is for.
	Signed []string `json:",omitempty"`
	// Proxies are the networks whose word about a client's address is taken: X-Forwarded-For and its like, and the PROXY protocol.
	Proxies []netip.Prefix `json:",omitempty"`
	// Names is the address of the name server that knows the cluster's names, for those in middlewares; "" is the machine's own.
	Names string `json:",omitempty"`
	// AccessLog is the file that has a line for each request: "" is none, "stdout" the process's output.
	AccessLog string `json:",omitempty"`
}

// Entry is a port at which clients come.
type Entry struct {
	Name      string
	Protocol  string       // route.HTTP, route.TCP or route.UDP; at those of HTTP routers for TCP are served, too
	Port      uint16       // 0: any free one, which State names
	Addresses []netip.Addr `json:",omitempty"` // of this node; empty: all
	TLS       bool         `json:",omitempty"` // clients encrypt
	// Proxied says that proxies begin each connection with whom it is from (PROXY protocol). Where clients speak first that is noticed without it.
	Proxied bool `json:",omitempty"`
}
