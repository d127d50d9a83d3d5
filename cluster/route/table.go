package route

import (
	"net/netip"
	"time"
)

// Table is all that an ingress serves. It is a value: the agent makes it of what services say, the ingress's process compiles it. Once made it never
// changes.
type Table struct {
	Routers     []Router              `json:",omitempty"` // in no order that means anything
	Services    map[string]Service    `json:",omitempty"` // by Router.Service
	Middlewares map[string]Middleware `json:",omitempty"` // by Router.Middlewares
}

// Protocols of routers.
const (
	HTTP = "http"
	TCP  = "tcp"
	UDP  = "udp"
)

// Router says which requests or connections go to which service.
type Router struct {
	Name        string   // unique in the table and the same on all nodes
	Protocol    string   // HTTP, TCP or UDP
	Rule        string   `json:",omitempty"` // "" of UDP
	Priority    int      // of two that match the higher one is taken; never 0: what nobody has said is the length of the rule
	Entries     []string `json:",omitempty"` // names of entry points, EntryHTTP and EntryHTTPS among them; empty: both of HTTP, EntryHTTPS of TCP
	TLS         *TLS     `json:",omitempty"` // nil: what the entry point says. With it EntryHTTP only leads to EntryHTTPS
	Middlewares []string `json:",omitempty"` // in the order in which they see a request
	Service     string   // key of Table.Services
	// Specific marks a generated rule. Such routers are ordered by the host and path that match, and
	// Priority is only their lower limit against other routers.
	Specific bool `json:",omitempty"`
	Origin
}

// Origin is which service has asked for a router.
type Origin struct {
	Namespace, Job, From string // From is the service's name
	Age                  uint64 // when its job came: of two jobs that want the same, the one with the lower number has it
}

// TLS is how a router's clients are spoken to.
type TLS struct {
	Passthrough bool     `json:",omitempty"` // of TCP: the service has the certificate
	Names       []string `json:",omitempty"` // to have certificates for, besides those in the rule
}

// Service is where requests go.
type Service struct {
	Scheme    string        `json:",omitempty"` // "http" if empty, "https" (whose certificate nobody checks; of TCP it is TLS), "h2c"
	OwnHost   bool          `json:",omitempty"` // requests bear the endpoint's address as their host, not the one that the client has asked for
	Sticky    *Sticky       `json:",omitempty"`
	Health    *Health       `json:",omitempty"`
	Flush     time.Duration `json:",omitempty"` // how long a piece of an answer may wait for more; 0: not at all
	Endpoints []Endpoint    // in the same order on each node
	// ProxyProtocol is the version of the PROXY protocol, 1 or 2, by which an instance is told the client's address; 0: it is not. Of TCP.
	ProxyProtocol int `json:",omitempty"`
	Origin
	Group string `json:",omitempty"` // of the job, whose service it is
	// Wakes is the group to wake by a first request when there is no endpoint; nil: there is none.
	Wakes *Group `json:",omitempty"`
}

// Group names a group of a job.
type Group struct{ Namespace, Job, Group string }

// Endpoint is an instance that takes requests.
type Endpoint struct {
	Address netip.AddrPort
	ID      string // of its allocation
	// Inner is the port that it listens at in a network or a container of its own; 0 if nobody knows it. Tags may name it: Join needs it, and nobody after that.
	Inner  uint16 `json:"-"`
	Weight int    `json:",omitempty"` // 0 is 1
}

// Sticky has a client stay with an endpoint by a cookie.
type Sticky struct {
	Cookie           string // its name
	Secure, HTTPOnly bool   `json:",omitempty"`
	SameSite         string `json:",omitempty"`
	MaxAge           int    `json:",omitempty"` // seconds; 0: until the browser ends
	Path, Domain     string `json:",omitempty"`
}

// Health is a check that the ingress makes by itself, besides the cluster's own.
type Health struct {
	Path, Method, Scheme, Hostname string `json:",omitempty"`
	Port                           uint16 `json:",omitempty"`
	Interval, Timeout              time.Duration
	Status                         int               `json:",omitempty"` // 0: 200 to 399
	Headers                        map[string]string `json:",omitempty"`
}

// Middleware changes requests or answers, or refuses them. One field is not nil.
type Middleware struct {
	RedirectScheme *RedirectScheme `json:",omitempty"`
	RedirectRegex  *Replacement    `json:",omitempty"`
	StripPrefix    *Prefixes       `json:",omitempty"`
	StripRegex     *Prefixes       `json:",omitempty"`
	AddPrefix      *Prefixes       `json:",omitempty"`
	ReplacePath    *Replacement    `json:",omitempty"` // Regex may be empty: all of it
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

// RedirectScheme sends clients to another scheme.
type RedirectScheme struct {
	Scheme    string
	Port      string `json:",omitempty"`
	Permanent bool   `json:",omitempty"`
}

// Replacement puts something in place of what matches an expression.
type Replacement struct {
	Regex, With string
	Permanent   bool `json:",omitempty"` // of redirects
}

// Prefixes are beginnings of paths, or expressions for them.
type Prefixes struct{ All []string }

// BasicAuth asks for a name and a password.
type BasicAuth struct {
	Users        []string // "name:hash", as htpasswd writes them
	Realm        string   `json:",omitempty"`
	HeaderField  string   `json:",omitempty"` // in which the service is told the name
	RemoveHeader bool     `json:",omitempty"`
}

// ForwardAuth asks another address whether a request may pass.
type ForwardAuth struct {
	Address             string
	TrustForwardHeader  bool     `json:",omitempty"`
	AuthResponseHeaders []string `json:",omitempty"`
	AuthRequestHeaders  []string `json:",omitempty"`
	InsecureSkipVerify  bool     `json:",omitempty"`
}

// Headers are set, or removed where the value is empty.
type Headers struct {
	Request, Response map[string]string `json:",omitempty"`
	CORS              *CORS             `json:",omitempty"`
}

// CORS says which foreign pages may read answers.
type CORS struct {
	Origins, OriginRegex, Methods, Headers, Expose []string `json:",omitempty"`
	MaxAge                                         int      `json:",omitempty"`
	Credentials, Vary                              bool     `json:",omitempty"`
}

// AllowFrom are the only networks that clients may come from: without any nobody is let in.
type AllowFrom struct {
	Ranges []netip.Prefix
	Depth  int `json:",omitempty"` // of X-Forwarded-For, from the right; 0: the client's own address
	Status int `json:",omitempty"` // of refusals; 0: 403
}

// RateLimit is how many requests a client may send.
type RateLimit struct {
	Average int           // in each Period
	Period  time.Duration // 0: a second
	Burst   int
	Header  string `json:",omitempty"` // by which clients are told apart; "": by address
	ByHost  bool   `json:",omitempty"`
}

// InFlight is how many requests of a client may be under way. Of TCP they are connections.
type InFlight struct {
	Amount int
	Header string `json:",omitempty"` // by which clients are told apart; "": by address
	ByHost bool   `json:",omitempty"` // all that ask for a host are one client
}

// Compress has answers compressed for clients that can read that.
type Compress struct {
	Excluded, Included []string `json:",omitempty"` // content types
	MinBytes           int      `json:",omitempty"`
}

// Buffering reads requests whole before they are passed on, up to a limit.
type Buffering struct{ MaxRequest, MaxResponse, MemRequest, MemResponse int64 }

// Retry repeats requests that no endpoint has answered.
type Retry struct {
	Attempts int
	Interval time.Duration
}
