// This file defines the ingress settings that the cluster stores, and their routes.

package api

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"net/mail"
	"net/netip"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/text/hostname"
)

var (
	// IngressSettingsRead returns an IngressSettingsResponse.
	IngressSettingsRead = Route{Method: "GET", Path: "/v1/ingress/settings", Needs: ReadNode, Global: true}
	// IngressSettingsWrite takes an IngressChange. If authentication is not required, it is still limited
	// to operators.
	IngressSettingsWrite = Route{Method: "PUT", Path: "/v1/ingress/settings", Needs: WriteOperator, Kind: Write, Global: true}
)

func ingressSettingsRoutes() []Route { return []Route{IngressSettingsRead, IngressSettingsWrite} }

// AttributeIngressSettings is the node attribute that says which settings its proxy has received: their
// [IngressSettings.Digest], or IngressFromFile. A node without an ingress or an ingress block lacks it.
const (
	AttributeIngressSettings = "unique.cluster.ingress_settings"
	IngressFromFile          = "file"
)

// IngressSettings configure the ingress of each client node whose configuration has no ingress block.
type IngressSettings struct {
	Enabled bool `json:",omitempty"`
	// Domain is the default domain: a route without a host name is served as SERVICE.Domain.
	Domain string `json:",omitempty"`
	// Email is the contact for the public CA. Without it, only the internal CA issues certificates.
	Email     string         `json:",omitempty"`
	VirtualIP string         `json:",omitempty"` // in CIDR notation
	HTTPPort  int            `json:",omitempty"` // 0 selects 80
	HTTPSPort int            `json:",omitempty"` // 0 selects 443
	TCP       map[string]int `json:",omitempty"` // the ports of further entry points, by name
}

// IngressChange changes the settings that are not nil. An empty or zero value restores the default.
type IngressChange struct {
	Enabled   *bool          `json:",omitempty"`
	Domain    *string        `json:",omitempty"`
	Email     *string        `json:",omitempty"`
	VirtualIP *string        `json:",omitempty"`
	HTTPPort  *int           `json:",omitempty"`
	HTTPSPort *int           `json:",omitempty"`
	TCP       map[string]int `json:",omitempty"` // port 0 removes the entry point, and others are kept
}

// With returns the changed settings, which can be invalid. It does not modify s.
func (s IngressSettings) With(c IngressChange) IngressSettings {
	next := IngressSettings{
		Enabled: *cmp.Or(c.Enabled, &s.Enabled), Domain: *cmp.Or(c.Domain, &s.Domain), Email: *cmp.Or(c.Email, &s.Email),
		VirtualIP: *cmp.Or(c.VirtualIP, &s.VirtualIP), HTTPPort: *cmp.Or(c.HTTPPort, &s.HTTPPort), HTTPSPort: *cmp.Or(c.HTTPSPort, &s.HTTPSPort),
		TCP: map[string]int{},
	}
	next.Domain = strings.ToLower(strings.TrimSuffix(strings.TrimPrefix(next.Domain, "*."), "."))
	maps.Copy(next.TCP, s.TCP)
	maps.Copy(next.TCP, c.TCP)
	maps.DeleteFunc(next.TCP, func(_ string, port int) bool { return port == 0 })
	return next
}

// IngressPort is a TCP port that the ingress listens on.
type IngressPort struct {
	Name string // of the entry point
	Port int
}

// Ports returns the entry points http and https, followed by the others by name.
func (s IngressSettings) Ports() []IngressPort {
	all := []IngressPort{{route.EntryHTTP, cmp.Or(s.HTTPPort, 80)}, {route.EntryHTTPS, cmp.Or(s.HTTPSPort, 443)}}
	for _, name := range slices.Sorted(maps.Keys(s.TCP)) {
		all = append(all, IngressPort{name, s.TCP[name]})
	}
	return all
}

// UsesInternalCA reports whether the internal CA issues the certificates of the default domain.
func (s IngressSettings) UsesInternalCA() bool {
	return s.Domain != "" && (s.Email == "" || !hostname.IsPublic("host."+s.Domain))
}

// Digest identifies the settings. It is "" if the ingress is disabled.
func (s IngressSettings) Digest() string {
	if !s.Enabled {
		return ""
	}
	text, _ := json.Marshal(s) // cannot fail for these types
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:8])
}

const (
	maxIngressDomain  = 189 // leaves room for one label
	maxIngressEntries = 64
)

// Validate returns an error for the first invalid setting.
func (s IngressSettings) Validate() error {
	invalid := func(format string, args ...any) error { return cluster.Errorf(cluster.CodeInvalid, format, args...) }
	_, notAddress := netip.ParseAddr(s.Domain)
	if s.Domain != "" && (notAddress == nil || len(s.Domain) > maxIngressDomain ||
		slices.ContainsFunc(strings.Split(s.Domain, "."), func(label string) bool { return !hostname.IsLabel(label) })) {
		return invalid("the domain %.80q is invalid: use a DNS name without a scheme or port, such as example.org or home.lan", s.Domain)
	}
	if parsed, err := mail.ParseAddress(s.Email); s.Email != "" && (err != nil || parsed.Address != s.Email || len(s.Email) > 254) {
		return invalid("the email address %.80q is invalid: use one such as you@example.org", s.Email)
	}
	if p, err := netip.ParsePrefix(s.VirtualIP); s.VirtualIP != "" && (err != nil || !p.Addr().IsGlobalUnicast()) {
		return invalid("the virtual IP %.80q is invalid: use an unused address of the nodes' network with its prefix length, such as 192.168.1.10/24", s.VirtualIP)
	}
	if len(s.TCP) > maxIngressEntries {
		return invalid("there are %d TCP entry points, and the limit is %d: remove some", len(s.TCP), maxIngressEntries)
	}
	used := map[int]string{}
	for i, p := range s.Ports() {
		var err error
		switch {
		case !hostname.IsLabel(p.Name) || p.Name[0] < 'a':
			err = fmt.Errorf("has an invalid name: start with a letter, and use up to 63 lowercase letters, digits and dashes")
		case i > 1 && route.IsStandardEntry(p.Name):
			err = fmt.Errorf("has a name that routes use for HTTP or HTTPS: choose another")
		case p.Port < 1 || p.Port > 65535:
			err = fmt.Errorf("has port %d: use 1 to 65535", p.Port)
		case p.Port >= 4646 && p.Port <= 4648: // the proxy would take it while the agent restarts
			err = fmt.Errorf("has port %d, which agents use: choose another", p.Port)
		case used[p.Port] != "":
			err = fmt.Errorf("has port %d, like %q: the ports must differ", p.Port, used[p.Port])
		}
		if err != nil {
			return invalid("the entry point %.80q %v", p.Name, err)
		}
		used[p.Port] = p.Name
	}
	return nil
}

// IngressNodeState says whether a node follows the cluster's ingress settings.
type IngressNodeState string

// The states of a node.
const (
	IngressCurrent    IngressNodeState = "current"    // it has applied them
	IngressPending    IngressNodeState = "pending"    // it is about to
	IngressDown       IngressNodeState = "down"       // it applies them when it returns
	IngressOverridden IngressNodeState = "overridden" // its configuration has an ingress block
	IngressOutdated   IngressNodeState = "outdated"   // its version ignores them
)

// IngressNode is a client node in an IngressSettingsResponse.
type IngressNode struct {
	ID                     cluster.ID
	Name, Address, Version string
	State                  IngressNodeState
}

// IngressSettingsResponse has the settings, and all client nodes by name.
type IngressSettingsResponse struct {
	Settings IngressSettings
	Nodes    []IngressNode
}

// IngressSettings reads the settings. It fails with the reason cluster.ErrorUnknownRoute on servers up
// to 0.4.0.
func (c *Client) IngressSettings(ctx context.Context, q Query) (IngressSettingsResponse, Meta, error) {
	return read[IngressSettingsResponse](ctx, c, IngressSettingsRead.Path, q)
}

// ChangeIngress stores a change. It does not wait for the nodes.
func (c *Client) ChangeIngress(ctx context.Context, change IngressChange) error {
	return explainMissingRoute(c.write(ctx, IngressSettingsWrite.Path, Query{}, change), "cluster-wide ingress settings")
}
