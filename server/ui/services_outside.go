package ui

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/server/api"
)

// waysIn is the page about how people outside reach services.
type waysIn struct {
	Gates        []gate // ports of the nodes that serve them
	MoreGates    int
	Problems     []route.Problem // of what services ask for
	MoreProblems int             // problems that are not listed
	Ways         []way
	All          int // before the search
	Find         string
	Before       string // address of the page before, "" if there is none
	Next         string
}

// gate is a port at which people outside are served.
type gate struct {
	NodeID  cluster.ID
	Node    string
	Entry   string
	Address string
	Open    int // connections
	Trouble string
}

// way leads from what people ask for to a service.
type way struct {
	route.RouterState
	Title     string // where it begins, in words
	Link      string // for a browser, "" if it is not for one or nobody can tell
	Entries   []string
	Changes   []string // names of middlewares
	Condition cluster.Condition
	More      int // endpoints that are not listed
}

const (
	waysOnPage   = 50
	mostGates    = 30
	mostProblems = 20
	mostTargets  = 20 // endpoints of a way
	// asksAtOnce is how many nodes are asked at the same time.
	asksAtOnce = 16
)

func showWaysIn(v *visit) error {
	ctx, cancel := v.short()
	defer cancel()
	nodes, meta, err := v.Nodes(ctx, api.Query{Stale: true, Filter: fmt.Sprintf("%q in Attributes", cluster.AttributeIngress)})
	if err != nil {
		return err
	}
	slices.SortFunc(nodes, func(a, b api.NodeListStub) int { return cmp.Or(strings.Compare(a.Name, b.Name), a.ID.Compare(b.ID)) })
	states, refused := v.ingresses(ctx, nodes)
	p := waysIn{Find: v.searched()}
	for i, n := range nodes {
		p.Gates = append(p.Gates, gatesOf(&n, &states[i], refused[i])...)
	}
	routes, problems := route.MergeStates(states)
	p.All = len(routes)
	for _, r := range routes {
		if hasText(p.Find, r.From, r.Job, r.Rule, r.Name) {
			p.Ways = append(p.Ways, wayOf(r, p.Gates))
		}
	}
	p.Ways, p.Before, p.Next = paged(p.Ways, waysOnPage, pageOf(v.URL.Query().Get("page")), v.URL)
	for _, problem := range problems {
		if hasText(p.Find, problem.Origin.From, problem.Origin.Job, problem.Place) {
			p.Problems = append(p.Problems, problem)
		}
	}
	p.Problems, p.MoreProblems = least(p.Problems, mostProblems)
	p.Gates, p.MoreGates = least(p.Gates, mostGates)
	return v.show("ingress", look{title: "Ingress", section: "services", topics: []string{api.TopicService, api.TopicNode}, index: meta.Index}, p)
}

// least is the beginning of a list, and how many more there are.
func least[T any](list []T, most int) ([]T, int) {
	if len(list) <= most {
		return list, 0
	}
	return list[:most], len(list) - most
}

// ingresses is what these nodes say they serve, or why they say nothing.
func (v *visit) ingresses(ctx context.Context, nodes []api.NodeListStub) ([]route.IngressState, []error) {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	states, refused := make([]route.IngressState, len(nodes)), make([]error, len(nodes))
	free := make(chan struct{}, asksAtOnce)
	var asked sync.WaitGroup
	for i, n := range nodes {
		asked.Go(func() {
			free <- struct{}{}
			defer func() { <-free }()
			refused[i] = v.Ingress(ctx, n.ID, &states[i])
		})
	}
	asked.Wait()
	return states, refused
}

func gatesOf(n *api.NodeListStub, s *route.IngressState, refused error) (gates []gate) {
	trouble := ""
	switch {
	case refused != nil && cluster.CodeOf(refused) == cluster.CodeUnavailable:
		trouble = "unreachable"
	case refused != nil:
		trouble = refused.Error()
	case len(s.Entries) == 0:
		trouble = "waiting for its configuration"
	}
	if trouble != "" {
		return []gate{{NodeID: n.ID, Node: n.Name, Trouble: trouble}}
	}
	for _, e := range s.Entries {
		gates = append(gates, gate{NodeID: n.ID, Node: n.Name, Entry: e.Name, Address: e.Address, Open: e.Open, Trouble: e.Error})
	}
	return gates
}

// plainRule is a rule that names one host, and perhaps what its paths begin with.
var plainRule = regexp.MustCompile("^Host\\(`([a-zA-Z0-9.-]+)`\\)(?: && PathPrefix\\(`([^`]+)`\\))?$")

func wayOf(r route.RouterState, gates []gate) way {
	w := way{RouterState: r, Title: cmp.Or(r.Rule, r.Protocol), Entries: r.Entries, Condition: cluster.ConditionWell}
	if len(w.Entries) == 0 { // as route.Router says
		w.Entries = map[string][]string{route.HTTP: {route.EntryHTTP, route.EntryHTTPS}, route.TCP: {route.EntryHTTPS}}[r.Protocol]
	}
	for _, name := range r.Middlewares {
		shown, _, _ := strings.Cut(name, "@")
		w.Changes = append(w.Changes, shown)
	}
	if len(r.Endpoints) == 0 {
		w.Condition = cluster.ConditionIll
	}
	w.Endpoints, w.More = least(r.Endpoints, mostTargets)
	if r.Protocol != route.HTTP {
		var ports []string
		for _, g := range gates {
			if _, port, err := net.SplitHostPort(g.Address); err == nil && slices.Contains(r.Entries, g.Entry) && !slices.Contains(ports, port) {
				ports = append(ports, port)
			}
		}
		if len(ports) > 0 && (r.Rule == "" || r.Rule == "HostSNI(`*`)") {
			w.Title = "port " + strings.Join(ports, ", ")
		}
		return w
	}
	plain := plainRule.FindStringSubmatch(r.Rule)
	if plain == nil {
		return w
	}
	w.Title = plain[1] + plain[2]
	scheme, usual := "https", "443"
	if len(r.Entries) > 0 && !slices.Contains(r.Entries, route.EntryHTTPS) {
		scheme, usual = "http", "80"
	}
	for _, g := range gates {
		if _, port, err := net.SplitHostPort(g.Address); err == nil && g.Entry == scheme {
			if port != usual {
				port = ":" + port
			} else {
				port = ""
			}
			w.Link = scheme + "://" + plain[1] + port + plain[2]
			break
		}
	}
	return w
}
