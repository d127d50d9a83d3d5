// This file implements the warnings about a job's ingress tags.

package joblint

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/server/internal/ingresssettings"
	"github.com/cluster/cluster/server/state"
)

// IngressTags warns of ingress tags that would not route as intended. Such tags never
// prevent a job from running.
func IngressTags(sn *state.Snapshot, job *cluster.Job) cluster.Problems {
	age := uint64(math.MaxUint64) // a new job has the lowest priority
	if old := sn.Job(job.Namespace, job.ID); old != nil {
		age = old.CreateIndex
	}
	own := taggedServices(job, age)
	if len(own) == 0 {
		return nil
	}
	entries := entryPoints(sn)
	if entries == nil {
		return noIngressWarning(job)
	}
	var warnings cluster.Problems
	parts := make([]route.ServiceRoutes, len(own))
	domains := ingresssettings.DefaultDomains(sn)
	for i, s := range own {
		s.Domains = domains
		part, problems := route.ParseTags(s.TaggedService)
		parts[i] = part
		for _, p := range problems {
			warnings = s.appendProblem(warnings, p)
		}
	}
	if !slices.ContainsFunc(parts, route.ServiceRoutes.Served) {
		return warnings
	}
	for i := range parts {
		parts[i] = parts[i].With(own[i].sampleEndpoints(job))
	}
	_, problems := route.BuildTable(append(competingRoutes(sn, job, parts, domains), parts...), entries)
	for _, p := range problems {
		if i := slices.IndexFunc(own, func(s taggedService) bool { return s.Origin == p.Origin && len(s.Tags) >= p.Tag }); i >= 0 {
			warnings = own[i].appendProblem(warnings, p)
		}
	}
	return warnings
}

// entryPoints returns the entry points of all ingresses, or nil if there is no ingress. Older nodes
// do not report theirs.
func entryPoints(sn *state.Snapshot) (all []string) {
	for node := range sn.Nodes() {
		switch attribute := node.Attributes[cluster.AttributeIngress]; attribute {
		case "":
		case "true", "1":
			all = append(all, route.AnyEntry)
		default:
			all = append(all, strings.Split(attribute, ",")...)
		}
	}
	return all
}

// noIngressWarning warns once of "ingress." tags in a cluster without an ingress. Other tags may be
// meant for an external proxy.
func noIngressWarning(job *cluster.Job) cluster.Problems {
	for _, s := range taggedServices(job, 0) {
		for i, tag := range s.Tags {
			if strings.HasPrefix(strings.ToLower(strings.TrimSpace(tag)), "ingress.") {
				return s.appendProblem(nil, route.Problem{Tag: i + 1, Text: "external clients cannot reach the service, because ingress is not enabled on any node: run `cluster ingress enable`"})
			}
		}
	}
	return nil
}

// taggedService is a service of a job, with its path in the job for warnings.
type taggedService struct {
	route.TaggedService
	at     cluster.Path
	number int // index among all services of the group
}

// sampleEndpoints returns the endpoints that an instance of the service would have. It uses a
// documentation address, and otherwise unused numbers for dynamic ports.
func (s *taggedService) sampleEndpoints(job *cluster.Job) []route.Endpoint {
	const address = "192.0.2.1"
	a := &cluster.Allocation{Job: job, TaskGroup: s.Group, NetworkStatus: &cluster.AllocNetwork{Address: address}}
	for i, port := range a.Group().PortRequests() {
		value := cmp.Or(port.Value, math.MaxUint16-i)
		a.Ports = append(a.Ports, cluster.AllocatedPort{Label: port.Label, HostIP: address, Value: int32(value), To: int32(cmp.Or(max(port.To, 0), value))})
	}
	for _, e := range cluster.Endpoints(a, &cluster.Node{}, 1<<s.number) {
		if at, found := route.EndpointOf(&e); found && e.Passing {
			at.ID = s.Group
			return []route.Endpoint{at}
		}
	}
	return nil
}

// taggedServices returns the job's services, interpolated as far as possible without an allocation.
func taggedServices(job *cluster.Job, age uint64) (all []taggedService) {
	for i := range job.TaskGroups {
		g, number := &job.TaskGroups[i], -1
		alloc := &cluster.Allocation{Job: job, TaskGroup: g.Name}
		add := func(services []cluster.Service, at cluster.Path, scope func() cluster.Scope) {
			for k := range services {
				s := &services[k]
				number++
				known := slices.Clone(s.Tags)
				name := s.Name
				if strings.Contains(name+strings.Join(known, ""), "${") {
					scope := scope()
					name = scope.Interpolate(name)
					for n := range known {
						known[n] = scope.Interpolate(known[n])
					}
				}
				o := route.TaggedService{Origin: route.Origin{Namespace: job.Namespace, Job: job.ID, From: name, Age: age}, Group: g.Name, Tags: known}
				all = append(all, taggedService{o, at.Index("service", k), number})
			}
		}
		at := cluster.Path("").Label("group", g.Name)
		add(g.Services, at, func() cluster.Scope { return alloc.GroupScope(nil) })
		for k := range g.Tasks {
			t := &g.Tasks[k]
			add(t.Services, at.Label("task", t.Name), func() cluster.Scope { return alloc.TaskScope(nil, t.Name, cluster.TaskDirs{}) })
		}
	}
	return all
}

// appendProblem appends a warning about a tag, unless the tag depends on a value that only a node
// knows.
func (s *taggedService) appendProblem(warnings cluster.Problems, p route.Problem) cluster.Problems {
	if p.Tag == 0 {
		return append(warnings, cluster.Problem{Path: s.at.Field("tags"), Text: p.Text})
	}
	tag := s.Tags[p.Tag-1]
	if strings.Contains(tag, "${") {
		return warnings
	}
	name, _, _ := strings.Cut(tag, "=")
	name, _, _ = strings.Cut(strings.TrimSpace(name), " ")
	name = fmt.Sprintf("%.100s", name)
	return append(warnings, cluster.Problem{Path: s.at.Index("tags", p.Tag-1), Text: name + ": " + p.Text,
		Code: cluster.ProblemIngressTag, Subject: name})
}

// competingRoutes returns other jobs' routes that may conflict with parts. Job and service names of
// other namespaces are hidden.
func competingRoutes(sn *state.Snapshot, job *cluster.Job, parts []route.ServiceRoutes, domains []string) (all []route.ServiceRoutes) {
	may := route.ConflictFilter(parts)
	for other := range sn.Jobs(cluster.AllNamespaces, "") {
		if other.Stop || other.ParentID != "" || other.ID == job.ID && other.Namespace == job.Namespace || !anyService(other, may) {
			continue
		}
		for _, s := range taggedServices(other, cmp.Or(other.CreateIndex, 1)) {
			if other.Namespace != job.Namespace {
				s.Job, s.From = "", ""
			}
			s.Domains = domains
			part, _ := route.ParseTags(s.TaggedService)
			all = append(all, part)
		}
	}
	return all
}

func anyService(job *cluster.Job, is func(name string, tags []string) bool) bool {
	in := func(services []cluster.Service) bool {
		for i := range services {
			if s := &services[i]; len(s.Tags) > 0 && is(s.Name, s.Tags) {
				return true
			}
		}
		return false
	}
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		if in(g.Services) {
			return true
		}
		for k := range g.Tasks {
			if in(g.Tasks[k].Services) {
				return true
			}
		}
	}
	return false
}

// ServiceOffers returns the job's services as the ingress would see them, interpolated as far as
// possible without an allocation.
func ServiceOffers(job *cluster.Job) (offers []route.TaggedService) {
	for _, s := range taggedServices(job, job.CreateIndex) {
		offers = append(offers, s.TaggedService)
	}
	return offers
}
