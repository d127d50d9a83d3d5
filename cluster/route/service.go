package route

import "fmt"

// Offer is a service of a job, or as many of its endpoints as have the same tags.
type Offer struct {
	Origin
	Group     string // of the job
	Tags      []string
	Endpoints []Endpoint // those that take requests; none while the service has no healthy instance
	Wakes     bool       // the group has an instance begin when there is none and somebody asks for the service
	// Domains are those below which a service has a name that asks to be served and names no host: shop.example.org of the service shop. Its own name alone
	// leads to it, too. Without any it is cluster.IngressDomain, and a Problem says so: that is for who tells people about a job before it runs.
	Domains []string

	starting bool // it has no endpoint, while other allocations of the group serve with other tags
}

// Part is what one service asks for. Join makes a table of all.
type Part struct {
	offer       Offer
	routers     []routerDef
	services    []serviceDef
	middlewares []middlewareDef
	canary      bool // to be kept apart from other instances of the service
}

// With is the part with these endpoints, for who has read the same tags before.
func (p Part) With(endpoints []Endpoint) Part {
	p.offer.Endpoints = endpoints
	return p
}

// Served reports whether the service is to be reached through the ingress.
func (p Part) Served() bool { return len(p.routers) > 0 }

// routerDef is a router as tags ask for it: the names in it are those that tags have.
type routerDef struct {
	Router
	tags             tagSources
	explicitPriority bool // its priority is written
	denyAll          bool // nobody is let in
	noRule           bool // of TCP, and no tag says which connections it gets: all of its entry points
	legacy           bool // of another proxy or an older Traefik: what the service asks for by other tags goes before
	rule             expr
}

// tagSources is which tags have said something of a router or a service, so that problems name them.
type tagSources []struct {
	option string // such as rule
	tag    int
}

// at is the tag of the option; -1 if there is none.
func (s tagSources) at(option string) int {
	for _, one := range s {
		if one.option == option {
			return one.tag
		}
	}
	return -1
}

func (s *tagSources) add(option string, tag int) {
	*s = append(*s, struct {
		option string
		tag    int
	}{option, tag})
}

// serviceDef is a service as tags define it.
type serviceDef struct {
	Service
	protocol, name string
	port           uint16 // of the instances, if not the one that the service tells
	tags           tagSources
	fixedEndpoint  Endpoint // in place of the instances, if its address is valid
	weight         int
	grpcHealth     bool // to the question of the ingress whether it is well
	private        bool // for one router, which names it
}

// Problem says what a tag does not do, and what to write instead.
type Problem struct {
	Place  string // the service and the tag
	Text   string
	Severe bool   // something is not served that somebody has asked for
	Tag    int    `json:",omitempty"` // its place among the tags of the offer, from 1; 0: it is about none of them
	Origin Origin // the service; zero if it is about none
}

// String is the problem as a sentence.
func (p Problem) String() string { return fmt.Sprintf("%s: %s", p.Place, p.Text) }
