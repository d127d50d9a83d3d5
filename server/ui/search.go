// This file implements the search page.

package ui

import (
	"cmp"
	"context"
	"strings"
	"unicode/utf8"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// searchPage lists search results. The script also shows them below the search field.
type searchPage struct {
	Find  string
	Kinds []searchGroup
	All   int
}

// searchGroup has the results of one kind.
type searchGroup struct {
	Title string
	Found []searchResult
	More  bool // the results are truncated
}

type searchResult struct {
	Name, Link string
	Where      string // distinguishes results with the same name
}

// maxSearchLength limits the search text, in bytes.
const maxSearchLength = 200

func showSearch(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	p := searchPage{Find: strings.TrimSpace(v.URL.Query().Get("q"))}
	for len(p.Find) > maxSearchLength || !utf8.ValidString(p.Find) {
		p.Find = strings.ToValidUTF8(p.Find[:min(len(p.Find), maxSearchLength)], "")
	}
	if p.Find != "" {
		all, err := v.SearchFuzzy(ctx, p.Find, api.Query{Stale: true, Namespace: cluster.AllNamespaces})
		if err != nil {
			return err
		}
		if projects := v.searchProjects(ctx, p.Find); len(projects.Found) > 0 {
			p.Kinds, p.All = []searchGroup{projects}, len(projects.Found)
		}
		for _, kind := range searchContexts {
			one := searchGroup{Title: kind.title, More: all.Truncations[kind.context]}
			known := map[string]bool{}
			for _, match := range all.Matches[kind.context] {
				if found := kind.of(match); found.Link != "" && !known[found.Link] {
					known[found.Link] = true
					one.Found = append(one.Found, found)
				}
			}
			if len(one.Found) > 0 {
				p.Kinds, p.All = append(p.Kinds, one), p.All+len(one.Found)
			}
		}
	}
	return v.render("search", pageInfo{title: "Search"}, p)
}

// maxProjectResults limits the projects that a search lists.
const maxProjectResults = 20

// searchProjects filters the project list, which the search API does not cover. It finds nothing if the
// user may not read that.
func (pr *pageRequest) searchProjects(ctx context.Context, text string) searchGroup {
	g := searchGroup{Title: "Projects"}
	projects, _, _ := pr.Projects(ctx, api.Query{Stale: true, Namespace: cluster.AllNamespaces})
	for _, p := range projects {
		if hasText(text, p.Name) {
			g.Found = append(g.Found, namespacedResult(api.ProjectPage)(api.FuzzyMatch{ID: p.Name, Scope: []string{p.Namespace, p.Name}}))
		}
	}
	g.Found, g.More = g.Found[:min(len(g.Found), maxProjectResults)], len(g.Found) > maxProjectResults
	return g
}

// searchContexts lists the kinds of results in page order, and how each is linked.
var searchContexts = []struct {
	context, title string
	of             func(api.FuzzyMatch) searchResult
}{
	{"jobs", "Jobs", namespacedResult(jobURL)},
	{"services", "Services", func(m api.FuzzyMatch) searchResult {
		if len(m.Scope) < 2 || strings.Contains(m.ID, "${") { // only nodes can resolve the name
			return searchResult{}
		}
		return searchResult{Name: m.ID, Link: serviceURL(m.Scope[0], m.ID), Where: "in job " + m.Scope[1]}
	}},
	{"nodes", "Nodes", func(m api.FuzzyMatch) searchResult {
		if len(m.Scope) < 1 {
			return searchResult{}
		}
		return searchResult{Name: m.ID, Link: "/ui/clients/" + m.Scope[0], Where: m.Scope[0][:min(8, len(m.Scope[0]))]}
	}},
	{"vars", "Variables", namespacedResult(variableURL)},
	{"allocs", "Containers and allocations", func(m api.FuzzyMatch) searchResult {
		if len(m.Scope) < 2 {
			return searchResult{}
		}
		words := map[string]string{"pending": "starting"}
		where := []string{m.Scope[1][:min(8, len(m.Scope[1]))]}
		if state := cmp.Or(words[m.Status], m.Status); state != "" {
			where = append(where, state)
		}
		return searchResult{Name: cmp.Or(m.DisplayName, m.ID), Link: "/ui/allocations/" + m.Scope[1], Where: strings.Join(where, ", ")}
	}},
	{"images", "Images", func(m api.FuzzyMatch) searchResult {
		if len(m.Scope) < 2 {
			return searchResult{}
		}
		return searchResult{Name: m.ID, Link: jobURL(m.Scope[0], m.Scope[1]), Where: "in job " + m.Scope[1]}
	}},
}

// namespacedResult links matches that a namespace and an ID identify.
func namespacedResult(at func(namespace, id string) string) func(api.FuzzyMatch) searchResult {
	return func(m api.FuzzyMatch) searchResult {
		if len(m.Scope) < 2 {
			return searchResult{}
		}
		found := searchResult{Name: cmp.Or(m.DisplayName, m.ID), Link: at(m.Scope[0], m.Scope[1])}
		if m.Scope[0] != cluster.DefaultNamespace {
			found.Where = "in " + m.Scope[0]
		}
		return found
	}
}
