// This file implements the service discovery routes.

package web

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) serviceEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.ServicesList:  {read: listServices, run: aboutNamespace},
		api.ServiceRead:   {read: readService, run: aboutNamespace},
		api.ServiceDelete: {write: h.deleteService, audit: "delete service registration"},

		api.ServiceInstancesRead: {read: readServiceInstances},
		api.ServiceWithinRead:    {node: h.nodeOfService},
	}
}

func listServices(r *request, sn *state.Snapshot) (readResult, error) {
	return readResult{[]state.Key{state.TableKey(state.Services)}, func(api.Meta) (any, error) {
		known := map[string]map[string]api.ServiceStub{} // by namespace and interpolated name
		for service := range sn.Services(r.namespace) {
			for _, e := range r.filterReadable(registrations(sn, service)) {
				if known[e.Namespace] == nil {
					known[e.Namespace] = map[string]api.ServiceStub{}
				}
				stub := known[e.Namespace][e.ServiceName]
				stub.Tags, stub.Endpoints = append(stub.Tags, e.Tags...), stub.Endpoints+1
				if e.Passing {
					stub.Passing++
				}
				known[e.Namespace][e.ServiceName] = stub
			}
		}
		lists := []api.ServiceList{}
		for _, namespace := range slices.Sorted(maps.Keys(known)) {
			list := api.ServiceList{Namespace: namespace}
			for _, name := range slices.Sorted(maps.Keys(known[namespace])) {
				stub := known[namespace][name]
				stub.ServiceName, stub.Tags = name, orEmpty(stub.Tags)
				slices.Sort(stub.Tags)
				stub.Tags = slices.Compact(stub.Tags)
				list.Services = append(list.Services, stub)
			}
			lists = append(lists, list)
		}
		return lists, nil
	}}, nil
}

// registrations returns the service's instances. Their names can differ if the name is interpolated
// per node.
func registrations(sn *state.Snapshot, service *state.Service) []*cluster.ServiceRegistration {
	var found []*cluster.ServiceRegistration
	for alloc, number := range service.Endpoints() {
		if registration, ok := alloc.Registration(sn.Node(alloc.NodeID), number); ok {
			found = append(found, &registration)
		}
	}
	return found
}

// filterReadable removes the registrations of jobs that the caller may not read. A task may read all
// those of its namespace, as its templates may.
func (r *request) filterReadable(all []*cluster.ServiceRegistration) []*cluster.ServiceRegistration {
	return slices.DeleteFunc(all, func(e *cluster.ServiceRegistration) bool {
		return !r.authorizer.IsTaskIn(e.Namespace) && !r.authorizer.May(api.ReadJob, acl.Resource{Namespace: e.Namespace, Job: e.JobID})
	})
}

func readService(r *request, sn *state.Snapshot) (readResult, error) {
	pick, err := parseChoose(r.query.Get("choose"))
	if err != nil {
		return readResult{}, err
	}
	endpoints := lister[cluster.ServiceRegistration, *cluster.ServiceRegistration]{
		cursor: func(e *cluster.ServiceRegistration) cursor { return cursor{namespace: e.Namespace, id: e.ID} },
		view:   func(e *cluster.ServiceRegistration) *cluster.ServiceRegistration { return e },
	}
	keys := []state.Key{state.ServiceKey(r.namespace, r.arg), state.UnresolvedServicesKey(r.namespace)}
	return readResult{keys, func(api.Meta) (any, error) {
		var called []*cluster.ServiceRegistration
		for service := range sn.ServicesCalled(r.namespace, r.arg) {
			for _, e := range r.filterReadable(registrations(sn, service)) {
				if e.ServiceName == r.arg {
					called = append(called, e)
				}
			}
		}
		found, err := endpoints.list(r, slices.Values(called))
		if err != nil {
			return nil, err
		}
		found.items = pick(found.items.([]*cluster.ServiceRegistration))
		return found, nil
	}}, nil
}

// readServiceInstances lists the service's instances in current job versions, and those of older
// versions that are still stopping.
func readServiceInstances(r *request, sn *state.Snapshot) (readResult, error) {
	keys := []state.Key{state.TableKey(state.Allocs), state.TableKey(state.Jobs), state.TableKey(state.Nodes)}
	return readResult{keys, func(api.Meta) (any, error) {
		all := []cluster.ServiceInstanceStatus{}
		for job := range sn.Jobs(r.namespace, "") {
			if !job.Offers(r.arg) || !r.authorizer.May(api.ReadJob, acl.Resource{Namespace: job.Namespace, Job: job.ID}) {
				continue
			}
			for a := range sn.AllocsByJob(job.Namespace, job.ID) {
				if a.ClientStatus.Terminal() && (a.ServerTerminal() || !a.Details().NextAllocation.IsZero() || a.Job.Version != job.Version) {
					continue
				}
				all = append(all, a.ServiceStatuses(sn.Node(a.NodeID), r.arg)...)
			}
		}
		slices.SortStableFunc(all, func(a, b cluster.ServiceInstanceStatus) int {
			return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.JobID, b.JobID), a.AllocID.Compare(b.AllocID))
		})
		return all, nil
	}}, nil
}

// parseChoose parses "n|key" into a function that picks n instances by rendezvous hashing. Equal
// keys get equal instances, and few picks change when an instance is added or removed. "" picks
// all.
func parseChoose(text string) (func([]*cluster.ServiceRegistration) []*cluster.ServiceRegistration, error) {
	if text == "" {
		return func(all []*cluster.ServiceRegistration) []*cluster.ServiceRegistration { return all }, nil
	}
	number, key, ok := strings.Cut(text, "|")
	n, err := strconv.Atoi(number)
	if !ok || err != nil || n <= 0 || key == "" {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read choose %.100q: expected NUMBER|KEY, such as 2|client-7", text)
	}
	return func(all []*cluster.ServiceRegistration) []*cluster.ServiceRegistration {
		return cluster.ChooseServices(all, n, key)
	}, nil
}

// nodeOfService returns the node whose view of the service is requested. It requires a single
// namespace.
func (h *apiHandler) nodeOfService(r *request) (cluster.ID, error) {
	if r.namespace == "*" {
		return cluster.ID{}, cluster.Errorf(cluster.CodeInvalid, "find service: specify a namespace with ?namespace=")
	}
	return h.nodeOfQuery(r)
}
