// This file finds the public URLs of a job: the ingress routes to its services.

package ui

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/text/routeurl"
	"github.com/cluster/cluster/server/api"
)

// publicURL is an address at which external clients reach a service.
type publicURL struct {
	Service string
	Text    string
	Link    string // "" if a browser cannot open it
}

const maxPublicURLs = 20

// publicURLs returns the routes that an ingress node has for the job. For a user who may not read
// nodes, they are derived from the job's tags, and the default ports are assumed.
func (pr *pageRequest) publicURLs(ctx context.Context, job *cluster.Job) []publicURL {
	var parts []route.ServiceRoutes
	for i := range job.TaskGroups {
		for _, s := range job.TaskGroups[i].AllServices() {
			if cluster.HasIngressTags(s.Tags) {
				part, _ := route.ParseTags(route.TaggedService{Origin: route.Origin{Namespace: job.Namespace, Job: job.ID, From: s.Name}, Tags: s.Tags})
				parts = append(parts, part)
			}
		}
	}
	if len(parts) == 0 || job.Stop {
		return nil
	}
	nodes, _, err := pr.Nodes(ctx, api.Query{Stale: true, Filter: fmt.Sprintf("%q in Attributes and Status == %q", cluster.AttributeIngress, cluster.NodeStatusReady)})
	if err == nil && len(nodes) == 0 {
		return nil
	}
	if err == nil {
		ctx, cancel := pr.withUsageTimeout(ctx)
		defer cancel()
		states, errs := pr.ingressStates(ctx, nodes[:1]) // all have the same routes
		if errs[0] == nil {
			routers, _ := route.MergeStates(states)
			routers = slices.DeleteFunc(routers, func(r route.RouterState) bool { return r.Namespace != job.Namespace || r.Job != job.ID })
			return urlsOf(routers, listenerRows(&nodes[0], &states[0], nil))
		}
	}
	table, _ := route.BuildTable(parts, []string{route.AnyEntry})
	var routers []route.RouterState
	for _, r := range table.Routers {
		if r.Protocol == route.HTTP {
			routers = append(routers, route.RouterState{Protocol: r.Protocol, Rule: r.Rule, Entries: r.Entries, Origin: r.Origin})
		}
	}
	return urlsOf(routers, []listenerRow{{Entry: route.EntryHTTP, Address: ":80"}, {Entry: route.EntryHTTPS, Address: ":443"}})
}

// urlsOf returns one URL for each host of each router.
func urlsOf(routers []route.RouterState, listeners []listenerRow) (all []publicURL) {
	for _, r := range routers {
		for _, r.Rule = range plainRules(r.Rule) {
			row := newRouteRow(r, listeners)
			one := publicURL{Service: r.From, Text: row.Link, Link: row.Link}
			if row.Link == "" {
				one.Text = strings.ToUpper(r.Protocol) + " " + row.Title
			}
			if !slices.Contains(all, one) && len(all) < maxPublicURLs {
				all = append(all, one)
			}
		}
	}
	lists.SortStable(all, func(a, b publicURL) int { return strings.Compare(a.Service, b.Service) })
	return all
}

// plainRules splits a rule into rules that plainRule matches, one for each host. It returns the rule
// itself if it names no host or has a negation.
func plainRules(rule string) (plain []string) {
	for _, target := range routeurl.Targets(rule) {
		one := "Host(`" + target.Host + "`)"
		if target.Path != "" {
			one += " && PathPrefix(`" + target.Path + "`)"
		}
		plain = append(plain, one)
	}
	if len(plain) == 0 {
		return []string{rule}
	}
	return plain
}
