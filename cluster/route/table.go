package route

import (
	"net/netip"
	"time"
)

// Table is the routing table of an ingress. The agent builds it from service tags, and the proxy
// process compiles it. It is immutable.
type Table struct {
	Routers     []Router              `json:",omitempty"` // unordered
	Services    map[string]Service    `json:",omitempty"` // by Router.Service
	Middlewares map[string]Middleware `json:",omitempty"` // by Router.Middlewares
}

// Router protocols.
const (
	HTTP = "http"
	TCP  = "tcp"
	UDP  = "udp"
)

// Router directs matching requests or connections to a service.
type Router struct {
	Name     string // unique in the table, and equal on all nodes
	Protocol string // HTTP, TCP or UDP
	Rule     string `json:",omitempty"` // "" for UDP
	Priority int    // the highest matching one wins; never 0; by default the rule's length
	// entry point names; empty: EntryHTTP and EntryHTTPS for HTTP, EntryHTTPS for TCP
	Entries     []string `json:",omitempty"`
	TLS         *TLS     `json:",omitempty"` // nil: as the entry point; if set, EntryHTTP only redirects to EntryHTTPS
	Middlewares []string `json:",omitempty"` // in the order in which they apply
	Service     string   // key of Table.Services
	// Specific marks a generated rule. Such routers are ordered by the host and path that match, and
	// Priority is only their lower limit against other routers.
	Specific bool `json:",omitempty"`
	Origin
}

// Origin identifies the service that defines a router.
type Origin struct {
	Namespace, Job, From string // From is the service's name
	Age                  uint64 // the job's CreateIndex; the lower one wins a conflict
}

// TLS holds a router's TLS settings.
type TLS struct {
	Passthrough bool     `json:",omitempty"` // TCP only: the backend terminates TLS
	Names       []string `json:",omitempty"` // extra names that need certificates, besides those in the rule
	// RedirectStatus is that of the redirect from HTTP. 0 selects 302 or 307, by the method.
	RedirectStatus int `json:",omitempty"`
}

// Service is a set of backends with its load balancing settings.
type Service struct {
	Scheme    string        `json:",omitempty"` // "" for http, "https" (unverified; for TCP it means TLS) or "h2c"
	OwnHost   bool          `json:",omitempty"` // send the backend's address as Host, instead of the requested host
	Sticky    *Sticky       `json:",omitempty"`
	Health    *Health       `json:",omitempty"`
	Flush     time.Duration `json:",omitempty"` // how long response data can be buffered; 0: not at all
	Endpoints []Endpoint    // in the same order on every node
	// ProxyProtocol is the PROXY protocol version, 1 or 2, that passes the client address to TCP
	// backends. 0 disables it.
	ProxyProtocol int `json:",omitempty"`
	Origin
	Group string `json:",omitempty"` // the service's task group
	// Wakes is the group to scale up from zero when a request finds no endpoint, or nil.
	Wakes *Group `json:",omitempty"`
}

// Group identifies a task group.
type Group struct{ Namespace, Job, Group string }

// Endpoint is a backend.
type Endpoint struct {
	Address netip.AddrPort
	ID      string // allocation ID
	// Inner is the port inside its own network or container, or 0 if unknown. Tags can refer to it,
	// so only [BuildTable] needs it.
	Inner  uint16 `json:"-"`
	Weight int    `json:",omitempty"` // 0 means 1
}

// Sticky configures cookie-based session affinity.
type Sticky struct {
	Cookie           string // cookie name
	Secure, HTTPOnly bool   `json:",omitempty"`
	SameSite         string `json:",omitempty"`
	MaxAge           int    `json:",omitempty"` // seconds; 0: a session cookie
	Path, Domain     string `json:",omitempty"`
}

// Health is a health check that the ingress runs itself, in addition to the job's checks.
type Health struct {
	Path, Method, Scheme, Hostname string `json:",omitempty"`
	Port                           uint16 `json:",omitempty"`
	Interval, Timeout              time.Duration
	Status                         int               `json:",omitempty"` // 0: 200 to 399
	Headers                        map[string]string `json:",omitempty"`
}

// Middleware modifies or denies requests and responses. Exactly one field is set.
type Middleware struct {
	RedirectScheme *RedirectScheme `json:",omitempty"`
	RedirectRegex  *Replacement    `json:",omitempty"`
	StripPrefix    *Prefixes       `json:",omitempty"`
	StripRegex     *Prefixes       `json:",omitempty"`
	AddPrefix      *Prefixes       `json:",omitempty"`
	ReplacePath    *Replacement    `json:",omitempty"` // an empty Regex replaces the whole path
	BasicAuth      *BasicAuth      `json:",omitempty"`
	ForwardAuth    *ForwardAuth    `json:",omitempty"`
	Headers        *Headers        `json:",omitempty"`
	AllowFrom      *AllowFrom      `json:",omitempty"`
	RateLimit      *RateLimit      `json:",omitempty"`
	InFlight       *InFlight       `json:",omitempty"`
	Compress       *Compress       `json:",omitempty"`
	Buffering      *Buffering      `json:",omitempty"`
	Retry          *Retry          `json:",omitempty"`
	Chain          []string        `json:",omitempty"` // keys of Table.Middlewares
}

// RedirectScheme redirects clients to another scheme.
type RedirectScheme struct {
	Scheme    string
	Port      string `json:",omitempty"`
	Permanent bool   `json:",omitempty"`
}

// Replacement replaces the matches of a regular expression.
type Replacement struct {
	Regex, With string
	Permanent   bool `json:",omitempty"` // for redirects
	Status      int  `json:",omitempty"` // for redirects; if set, it overrides Permanent
	// Query is put before the request's query when a path is replaced. With a final "?", it replaces that.
	Query string `json:",omitempty"`
}

// Prefixes lists path prefixes, or regular expressions for them.
type Prefixes struct{ All []string }

// BasicAuth requires HTTP basic authentication.
type BasicAuth struct {
	Users        []string // "name:hash", as htpasswd writes them
	Realm        string   `json:",omitempty"`
	HeaderField  string   `json:",omitempty"` // the header that passes the user name to the backend
	RemoveHeader bool     `json:",omitempty"`
	// UsersFrom has further users, which the agent adds to Users. It can be nil.
	UsersFrom *JobItem `json:",omitempty"`
}

// JobItem identifies an item of a job's variable.
type JobItem struct{ Namespace, Job, Item string }

// ForwardAuth delegates the authentication of each request to another service.
type ForwardAuth struct {
	Address             string
	TrustForwardHeader  bool     `json:",omitempty"`
	AuthResponseHeaders []string `json:",omitempty"`
	AuthRequestHeaders  []string `json:",omitempty"`
	InsecureSkipVerify  bool     `json:",omitempty"`

	AuthResponseHeadersRegex string   `json:",omitempty"` // selects further response headers to copy
	AddAuthCookiesToResponse []string `json:",omitempty"` // names of cookies that the client gets
	HeaderField              string   `json:",omitempty"` // response header with the user name, for the access log
	PreserveLocationHeader   bool     `json:",omitempty"` // do not resolve a relative Location against Address
	PreserveRequestMethod    bool     `json:",omitempty"` // use the client's method instead of GET
	ForwardBody              bool     `json:",omitempty"` // send the request body too
	MaxBodySize              int64    `json:",omitempty"` // bytes, with ForwardBody; no limit unless positive
	AuthSigninURL            string   `json:",omitempty"` // the target of a redirect that replaces status 401

	Network     *AliasNetwork `json:",omitempty"` // nil if DNS resolves the host of Address
	AuthRequest *AuthRequest  `json:",omitempty"` // nil for Traefik's protocol
}

// AliasNetwork is the named network in which the host of an authentication service is an alias.
type AliasNetwork struct {
	Namespace, Name string
	Backends        []netip.AddrPort `json:",omitempty"` // of the alias; the agent sets them
}

// AuthRequest selects the protocol of ingress-nginx. The values of Headers, and the Address and
// AuthSigninURL of its ForwardAuth, can have nginx's variables.
type AuthRequest struct {
	Method          string            `json:",omitempty"` // "" for GET
	Headers         map[string]string `json:",omitempty"` // an empty value removes a header
	AlwaysSetCookie bool              `json:",omitempty"` // also in error responses
}

// Headers sets request and response headers. An empty value removes a header.
type Headers struct {
	Request, Response map[string]string `json:",omitempty"`
	CORS              *CORS             `json:",omitempty"`
}

// CORS configures cross-origin resource sharing.
type CORS struct {
	Origins, OriginRegex, Methods, Headers, Expose []string `json:",omitempty"`
	MaxAge                                         int      `json:",omitempty"`
	Credentials, Vary                              bool     `json:",omitempty"`
}

// AllowFrom is an IP allow list. An empty list denies all clients.
type AllowFrom struct {
	Ranges []netip.Prefix
	Depth  int `json:",omitempty"` // position in X-Forwarded-For, from the right; 0: the connection's address
	Status int `json:",omitempty"` // status for denied clients; 0: 403
}

// RateLimit limits the request rate per client.
type RateLimit struct {
	Average int           // requests per Period
	Period  time.Duration // 0: one second
	Burst   int
	Header  string `json:",omitempty"` // identifies clients; "": by address
	ByHost  bool   `json:",omitempty"`
}

// InFlight limits concurrent requests per client, or connections for TCP.
type InFlight struct {
	Amount int
	Header string `json:",omitempty"` // identifies clients; "": by address
	ByHost bool   `json:",omitempty"` // all requests for one host count as one client
}

// Compress compresses responses for clients that accept it.
type Compress struct {
	Excluded, Included []string `json:",omitempty"` // content types
	MinBytes           int      `json:",omitempty"`
}

// Buffering reads whole bodies before forwarding them, up to a limit.
type Buffering struct {
	MaxRequest, MaxResponse, MemRequest, MemResponse int64
	StreamRequest                                    bool `json:",omitempty"` // the request body is only limited, and not buffered
}

// Retry retries requests that no backend has answered.
type Retry struct {
	Attempts int
	Interval time.Duration
}
