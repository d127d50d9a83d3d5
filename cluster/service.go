package cluster

import (
	"cmp"
	"hash/fnv"
	"slices"
	"strings"
	"time"
)

// Service registers the allocations of a group or task for service discovery. See [Service
// discovery](../guides/service-discovery.md).
type Service struct {
	// Name is the service name. Defaults to <job>-<group>[-<task>].
	Name string `hcl:"name"`
	// Provider is the service discovery provider. The built-in service catalog serves both.
	Provider string `hcl:"provider" enum:"nomad consul" default:"consul"`
	// PortLabel is the label of one of the group's ports, or a port number.
	PortLabel string `hcl:"port"`
	// Tags are the service's tags. <tag>.<name> also resolves in DNS.
	Tags []string `hcl:"tags"`
	// CanaryTags are the tags used while the allocation is a canary.
	CanaryTags []string `hcl:"canary_tags"`
	// Meta is user-defined metadata. The API returns it, and templates read it as .ServiceMeta.
	Meta map[string]string `hcl:"meta"`
	// CanaryMeta is the metadata used while the allocation is a canary.
	CanaryMeta map[string]string `hcl:"canary_meta"`
	// Address is advertised instead of the port's address.
	Address string `hcl:"address"`
	// AddressMode selects the address to advertise: the node's (auto, host) or the allocation's in
	// a bridge network (driver, alloc, alloc_ipv6). Without a bridge network, all modes use the
	// node's address.
	AddressMode string `hcl:"address_mode" enum:"auto host driver alloc alloc_ipv6" default:"auto"`
	// TaggedAddresses are additional addresses for Consul.
	TaggedAddresses map[string]string `hcl:"tagged_addresses"`
	// EnableTagOverride lets Consul clients change the tags in Nomad.
	EnableTagOverride bool `hcl:"enable_tag_override"`
	// TaskName is the task that a group-level service belongs to.
	TaskName string `hcl:"task"`
	// OnUpdate specifies how failing health checks affect a deployment.
	OnUpdate string `hcl:"on_update" enum:"require_healthy ignore_warnings ignore" default:"require_healthy"`
	// Cluster is the Consul cluster, always "default".
	Cluster string `hcl:"cluster" default:"default"`
	// Kind is the service's role in a service mesh.
	Kind string `hcl:"kind"`
	// Weights set the weight of each allocation in SRV records.
	Weights *ServiceWeights `hcl:"weights,block"`
	// Identity is the service's workload identity for Consul.
	Identity *WorkloadIdentity `hcl:"identity,block"`
	// CheckRestart restarts the task when its health checks fail. Checks inherit it.
	CheckRestart *CheckRestart `hcl:"check_restart,block"`
	// Connect declares upstream services that the tasks reach on local addresses.
	Connect *Connect `hcl:"connect,block,replace"`
	// Checks are health checks. Only allocations that pass them receive traffic.
	Checks []Check `hcl:"check,block"`
}

// ServiceWeights sets an allocation's weight in SRV records, by the status of its health checks.
// Templates read it as .Weights. The ingress and virtual IPs ignore it.
type ServiceWeights struct {
	// Passing is the weight while its checks pass.
	Passing int `hcl:"passing" default:"1"`
	// Warning is the weight while its checks are in the warning state.
	Warning int `hcl:"warning" default:"1"`
}

// CheckRestart restarts a task whose health checks fail, like a liveness probe.
type CheckRestart struct {
	// Limit is the number of consecutive failures that triggers a restart. 0 disables restarts.
	Limit int `hcl:"limit"`
	// Grace is how long after the task starts failures are ignored.
	Grace time.Duration `hcl:"grace" default:"1s"`
	// IgnoreWarnings treats warnings as passing.
	IgnoreWarnings bool `hcl:"ignore_warnings"`
}

// Service providers.
const (
	ProviderNomad  = "nomad"
	ProviderConsul = "consul"
)

// Values of on_update: how a failing check affects a deployment.
const (
	OnUpdateRequireHealthy = "require_healthy" // the allocation is healthy only once the check passes
	OnUpdateIgnoreWarnings = "ignore_warnings" // the same, but a warning counts as passing
	OnUpdateIgnore         = "ignore"          // the check is ignored
)

// Health check types.
const (
	CheckHTTP = "http" // a status below 400 passes
	CheckTCP  = "tcp"  // a successful connection passes
	CheckGRPC = "grpc" // uses the standard gRPC health service
	// CheckScript runs a command in the task. Exit code 0 passes.
	CheckScript = "script"
)

// Check defines a health check that runs periodically against each allocation of a service.
type Check struct {
	// Name is the display name. Defaults to `service: "SERVICE" check`.
	Name string `hcl:"name"`
	// Type is the type of health check.
	Type string `hcl:"type,refers" enum:"http tcp grpc script"`
	// Interval is the time between checks, at least 1s.
	Interval time.Duration `hcl:"interval"`
	// Timeout is how long to wait for a result, at least 1s.
	Timeout time.Duration `hcl:"timeout"`
	// Path is the URL path of an HTTP check, such as /health.
	Path string `hcl:"path"`
	// Method is the method of an HTTP check. Defaults to GET.
	Method string `hcl:"method"`
	// Protocol is the protocol of an HTTP check.
	Protocol string `hcl:"protocol,refers" enum:"http https"`
	// Header sets the request headers of an HTTP check.
	Header map[string][]string `hcl:"header"`
	// Body is the request body of an HTTP check.
	Body string `hcl:"body"`
	// PortLabel is the port to check. Defaults to the service's port.
	PortLabel string `hcl:"port"`
	// AddressMode selects the address to check. Defaults to the allocation's address if it has a
	// bridge network.
	AddressMode string `hcl:"address_mode" enum:"host driver alloc alloc_ipv6"`
	// Advertise is an address to advertise instead of the allocation's own.
	Advertise string `hcl:"advertise"`
	// Expose exposes the check's path, and nothing else of the service, on the check's port.
	Expose bool `hcl:"expose"`
	// TaskName is the task that a script check runs in.
	TaskName string `hcl:"task"`
	// Command is the command of a script check.
	Command string `hcl:"command"`
	// Args are the command's arguments.
	Args []string `hcl:"args"`
	// InitialStatus is the status before the first result.
	InitialStatus string `hcl:"initial_status,refers" enum:"passing warning critical"`
	// OnUpdate specifies how a failure affects a deployment. Defaults to the service's setting.
	OnUpdate string `hcl:"on_update" enum:"require_healthy ignore_warnings ignore"`
	// SuccessBeforePassing is the number of consecutive successes before the check is passing.
	SuccessBeforePassing int `hcl:"success_before_passing"`
	// FailuresBeforeCritical is the number of consecutive failures before the check is critical.
	FailuresBeforeCritical int `hcl:"failures_before_critical"`
	// FailuresBeforeWarning is the number of consecutive failures before the check is in the
	// warning state.
	FailuresBeforeWarning int `hcl:"failures_before_warning"`
	// Notes are free-form notes.
	Notes string `hcl:"notes"`
	// TLSServerName is the server name to verify in the certificate.
	TLSServerName string `hcl:"tls_server_name"`
	// TLSSkipVerify skips TLS certificate verification.
	TLSSkipVerify bool `hcl:"tls_skip_verify"`
	// GRPCService is the service name that a gRPC check queries.
	GRPCService string `hcl:"grpc_service"`
	// GRPCUseTLS uses TLS for a gRPC check.
	GRPCUseTLS bool `hcl:"grpc_use_tls"`
	// CheckRestart restarts the task when the check fails. Defaults to the service's setting.
	CheckRestart *CheckRestart `hcl:"check_restart,block"`
}

// HasScriptOrGRPCChecks reports whether the group has script or grpc checks, which version 0.1.0
// does not support.
func (g *TaskGroup) HasScriptOrGRPCChecks() bool {
	return slices.ContainsFunc(g.AllServices(), func(s *Service) bool {
		return slices.ContainsFunc(s.Checks, func(c Check) bool { return c.Type == CheckScript || c.Type == CheckGRPC })
	})
}

// AllServices returns the group's services, then those of its tasks. The bits of Allocation.Passing
// use this order.
func (g *TaskGroup) AllServices() []*Service {
	var all []*Service
	for i := range g.Services {
		all = append(all, &g.Services[i])
	}
	for t := range g.Tasks {
		for i := range g.Tasks[t].Services {
			all = append(all, &g.Tasks[t].Services[i])
		}
	}
	return all
}

// ServiceRegistration is one running instance of a service. It is derived from an allocation and
// its node, and never stored.
type ServiceRegistration struct {
	ID          string
	ServiceName string
	Namespace   string
	NodeID      ID
	Datacenter  string
	JobID       string
	AllocID     ID
	Tags        []string
	Address     string
	Port        int
	Passing     bool              // its checks pass; DNS returns only passing instances
	Meta        map[string]string `json:",omitempty"` // the service's meta, or its canary_meta
	Weights     *ServiceWeights   `json:",omitempty"` // nil if the service sets none; both are then 1
	CreateIndex uint64
	ModifyIndex uint64
}

// ChooseServices picks n instances by rendezvous hashing of the key, best first. Equal keys get the
// same instances, and few picks change when an instance is added or removed.
func ChooseServices(all []*ServiceRegistration, n int, key string) []*ServiceRegistration {
	score := func(e *ServiceRegistration) uint64 {
		h := fnv.New64a()
		h.Write([]byte(e.ID + "|" + key))
		return h.Sum64()
	}
	chosen := slices.SortedFunc(slices.Values(all), func(a, b *ServiceRegistration) int {
		return cmp.Or(cmp.Compare(score(b), score(a)), strings.Compare(a.ID, b.ID))
	})
	return chosen[:max(0, min(n, len(chosen)))]
}

// Health check statuses.
const (
	CheckPending = "pending"
	CheckSuccess = "success"
	CheckWarning = "warning" // the instance still receives traffic
	CheckFailure = "failure"
)

// CheckStatus is the latest result of one health check of an allocation, as reported by its node.
type CheckStatus struct {
	ID         string
	Check      string
	Group      string
	Mode       string // healthiness or readiness
	Output     string
	Service    string
	Task       string
	Status     string
	StatusCode int
	Timestamp  int64  // of the latest result, in unix seconds; 0 if there is none yet
	Notes      string `json:",omitempty"`
}
