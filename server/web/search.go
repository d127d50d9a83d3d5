// This file implements the fuzzy search.

package web

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// fuzzySearcher collects the best names that contain a text.
type fuzzySearcher struct {
	text      string                   // lowercase
	context   string                   // the requested context, or "" for all
	found     map[string][]rankedMatch // by context, best first
	truncated map[string]bool          // contexts with more than maxMatches
}

// rankedMatch is a match with its rank. An earlier offset ranks higher, then a shorter name.
type rankedMatch struct {
	api.FuzzyMatch
	offset   int  // -1 if it matched by ID
	terminal bool // a terminal allocation
}

func (m rankedMatch) compare(t rankedMatch) int {
	if m.terminal != t.terminal && m.ID == t.ID && m.offset == t.offset { // among allocations with one name, live ones come first
		return map[bool]int{true: 1, false: -1}[m.terminal]
	}
	return cmp.Or(m.offset-t.offset, len(m.ID)-len(t.ID), strings.Compare(m.ID, t.ID), slices.Compare(m.Scope, t.Scope))
}

// matches reports whether name contains the text. It is the only cost for most names.
func (s *fuzzySearcher) matches(name string) bool {
	return strings.Contains(strings.ToLower(name), s.text)
}

// cannotRank reports whether a name with the given match offset and minimum length would rank below
// all kept matches. If so, it marks the context as truncated.
func (s *fuzzySearcher) cannotRank(context string, at, length int) bool {
	list := s.found[context]
	if len(list) < maxMatches || cmp.Or(at-list[len(list)-1].offset, length-len(list[len(list)-1].ID)) <= 0 {
		return false
	}
	s.truncated[context] = true
	return true
}

// add records a matching name.
func (s *fuzzySearcher) add(context, name string, scope ...string) {
	s.insert(context, rankedMatch{FuzzyMatch: api.FuzzyMatch{ID: name, Scope: scope}})
}

func (s *fuzzySearcher) insert(context string, one rankedMatch) {
	one.offset = strings.Index(strings.ToLower(one.ID), s.text)
	list := s.found[context]
	at, known := slices.BinarySearchFunc(list, one, rankedMatch.compare)
	switch {
	case known:
	case len(list) < maxMatches:
		s.found[context] = slices.Insert(list, at, one)
	default:
		s.truncated[context] = true
		if at < len(list) {
			copy(list[at+1:], list[at:])
			list[at] = one
		}
	}
}

// fuzzySearch finds objects whose names contain a text, in one pass over all names.
func (h *apiHandler) fuzzySearch(r *request) (any, error) {
	var req api.SearchRequest
	if err := r.decode("search", &req); err != nil {
		return nil, err
	}
	if req.Text == "" {
		return nil, cluster.Errorf(cluster.CodeInvalid, "search: Text is required")
	}
	if req.Context == "all" {
		req.Context = ""
	}
	s := &fuzzySearcher{text: strings.ToLower(req.Text), context: req.Context, found: map[string][]rankedMatch{}, truncated: map[string]bool{}}
	sn := h.Core.Snapshot()
	requested := func(contexts ...string) bool { return s.context == "" || slices.Contains(contexts, s.context) }
	if requested("jobs", "groups", "services", "tasks", "images", "commands", "classes") {
		for j := range sn.Jobs(r.namespace, "") {
			if r.authorizer.May(api.ReadJob, acl.Resource{Namespace: j.Namespace, Job: j.ID}) {
				s.searchJob(j)
			}
		}
	}
	if requested("allocs") {
		r.searchAllocs(sn, s)
	}
	if requested("nodes") {
		for n := range sn.Nodes() {
			if (s.matches(n.Name) || strings.HasPrefix(n.ID.String(), s.text)) && r.authorizer.May(api.ReadNode, acl.Resource{Node: n.ID}) {
				s.add("nodes", n.Name, n.ID.String())
			}
		}
	}
	if requested("node_pools") {
		for _, p := range nodePools(sn) {
			if s.matches(p.Name) && r.authorizer.May(api.ReadNodePool, acl.Resource{Pool: p.Name}) {
				s.add("node_pools", p.Name, p.Name)
			}
		}
	}
	if requested("namespaces") {
		for n := range sn.Namespaces() {
			if s.matches(n.Name) && r.authorizer.Sees(n.Name) {
				s.add("namespaces", n.Name)
			}
		}
	}
	if requested("vars") {
		for v, err := range vars.Records(sn, r.namespace, "") {
			if err == nil && s.matches(v.Path) && r.authorizer.Variable(acl.ListVariable, v.Namespace, v.Path) { // an unreadable variable must not hide the others
				s.add("vars", v.Path, v.Namespace, v.Path)
			}
		}
	}
	response := api.FuzzySearchResponse{Matches: map[string][]api.FuzzyMatch{}, Truncations: s.truncated,
		Meta: api.Meta{Index: max(sn.Index(), 1), KnownLeader: !h.Core.Leadership().ID.IsZero()}}
	for context, list := range s.found {
		for _, one := range list {
			if s.context == "" || s.context == context || s.context == "jobs" {
				response.Matches[context] = append(response.Matches[context], one.FuzzyMatch)
			}
		}
	}
	return response, nil
}

// searchJob searches the names of a job and of its groups, tasks, services, images and commands.
func (s *fuzzySearcher) searchJob(j *cluster.Job) {
	found := api.FuzzyMatch{ID: cmp.Or(j.Name, j.ID), Scope: []string{j.Namespace, j.ID}}
	if j.ProjectName() != "" && j.ParentID == "" {
		found.DisplayName = j.DisplayName()
	}
	if s.matches(j.ID) || s.matches(j.Name) || s.matches(found.DisplayName) {
		s.insert("jobs", rankedMatch{FuzzyMatch: found})
	}
	if j.Stop {
		return
	}
	check := func(context, name string, within ...string) {
		if name != "" && s.matches(name) {
			s.add(context, name, append([]string{j.Namespace, j.ID}, within...)...)
		}
	}
	for i := range j.TaskGroups {
		g := &j.TaskGroups[i]
		check("groups", g.Name)
		for k := range g.Services {
			check("services", g.Services[k].Name, g.Name)
		}
		for k := range g.Tasks {
			t := &g.Tasks[k]
			check("tasks", t.Name, g.Name)
			for l := range t.Services {
				check("services", t.Services[l].Name, g.Name, t.Name)
			}
			for context, key := range map[string]string{"images": "image", "commands": "command", "classes": "class"} {
				text, _ := t.Config[key].(string)
				check(context, text, g.Name, t.Name)
			}
		}
	}
}

// searchAllocs matches allocations by name and ID prefix. It checks the parts of a name first, to
// avoid building most names.
func (r *request) searchAllocs(sn *state.Snapshot, s *fuzzySearcher) {
	see := func(a *cluster.Allocation) {
		if !r.inNamespace(a.Namespace()) || !r.authorizer.May(api.ReadJob, allocResource(a)) {
			return
		}
		at := strings.Index(strings.ToLower(a.JobID()), s.text)
		if at < 0 || !s.cannotRank("allocs", at, len(a.JobID())+len(a.TaskGroup)+len(".[0]")) {
			found := api.FuzzyMatch{ID: a.Name(), Scope: []string{a.Namespace(), a.ID.String()}, Status: a.ClientStatus.String()}
			if a.Job.ProjectName() != "" {
				found.DisplayName = a.ContainerName("")
			}
			s.insert("allocs", rankedMatch{FuzzyMatch: found, terminal: a.ClientStatus.Terminal()})
		}
	}
	across := strings.ContainsAny(s.text, ".[]")
	for a := range sn.Allocs() {
		if s.matches(a.JobID()) || s.matches(a.TaskGroup) || across && s.matches(a.Name()) || a.Job.ProjectName() != "" && s.matches(a.ContainerName("")) {
			see(a)
		}
	}
	for _, a := range sn.AllocsByPrefix(s.text) {
		see(a)
	}
}
