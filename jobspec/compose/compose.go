// Package compose translates a Docker Compose project into ordinary jobs, variables and volumes.
//
// Each service becomes one job, so that a change to a service restarts only that service. A service
// that shares another's network becomes a further task of that job. The result is HCL text, which
// serves both `cluster compose up` and `cluster compose convert`.
//
// The translation is a pure function of its [Input]. Decisions that must outlive one run, such as
// what a bind mount became, are kept in a [Record], which the caller stores in the cluster.
package compose

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/project"
)

// Input is a project and everything else that its translation depends on.
type Input struct {
	// Project is loaded and normalized. The sources of its bind mounts, secrets and configs use
	// slashes, and are absolute, start with "~/", or are relative to the project directory.
	Project *types.Project
	// Literals holds the texts that the Compose files contain without interpolation: scalars, their
	// shell words, and KEY=VALUE for mappings. Other environment values and arguments are secrets.
	Literals  map[string]bool
	Files     Files
	Record    Record
	Namespace string // "" leaves it to whoever submits the jobs

	// Offline means that no cluster is at hand: a node meta key then selects the node for host paths.
	Offline bool
	// PathsAsVolumes turns writable host paths into volumes.
	PathsAsVolumes bool
	// Paths is PathsInPlace or PathsCopied, for the paths that the record lacks. "" leaves that to the
	// project's files, or else to the record.
	Paths string
	// Local is nil unless the project's files are on a node. Only then can further paths stay in place.
	Local *LocalNode
	// ToVolumes has paths that are in place and become volumes, with their replication or nil.
	ToVolumes map[string]*project.Replication
	// UseIngress replaces the project's own Traefik with the ingress.
	UseIngress bool
	// OneOff adds a batch job that runs a service once. It may be nil.
	OneOff *OneOff
	// StoredMounts has the content of files that are mounted like secrets, by the bind mount's source.
	StoredMounts map[string]string
}

// Files gives access to local files. Paths have the forms that Input.Project uses.
type Files interface {
	Kind(path string) FileKind
	Read(path string) ([]byte, error)
	// Hash identifies the names, modes and content of the files. It fails if they are too large to ship.
	Hash(files []ShippedFile) (string, error)
}

// OneOff describes a container of `cluster compose run`.
type OneOff struct {
	Suffix       string              // makes the job ID unique
	Service      types.ServiceConfig // with the command line's overrides
	ServicePorts bool
	Attach       bool // the container waits for a client to attach to its standard streams
}

// Result is a translated project. It is usable only if Problems has no error.
type Result struct {
	Jobs     []*Job // dependencies first
	OneOff   *Job
	Volumes  map[string]*Volume // by name
	Record   Record             // Input.Record with the new decisions
	Problems []Problem
	// NativeVolumes names the volumes with driver_opts that need no Docker Engine.
	NativeVolumes []string
	// BindSources has the sources of the bind mounts of all services, including inactive ones.
	BindSources []string
}

// Job is the job of one service, and of the services that share its network. The first service also
// names its only group.
type Job project.Job

// Job returns the job that runs the service, or nil.
func (r *Result) Job(service string) *Job {
	if i := slices.IndexFunc(r.Jobs, func(j *Job) bool { return slices.Contains(j.Services, service) }); i >= 0 {
		return r.Jobs[i]
	}
	return nil
}

// translator holds the state of one translation.
type translator struct {
	Input
	result *Result
	all    types.Services // including those of inactive profiles
	// oneShots are the services whose completion another service waits for.
	oneShots map[string]bool
	// hookOwners has, for each of them that stands for a pre_start hook, the service with that hook.
	hookOwners map[string]string
	// links holds the aliases that other services give to a service.
	links map[string][]string
	// writable holds the sources of all writable bind mounts.
	writable   map[string]bool
	ownTraefik bool
	reported   map[string]bool

	tmpfsMounts   map[string]string // the first SERVICE:TARGET, by the key of a tmpfs volume
	singleWriters map[string]int    // the replicas that write to each volume that allows one
	unfilled      map[string]bool   // the shared volumes that Docker would fill through a read-only mount
}

// Translate translates the enabled services of a project.
func Translate(in Input) *Result {
	t := &translator{Input: in, all: in.Project.AllServices(), oneShots: map[string]bool{}, hookOwners: map[string]string{}, links: map[string][]string{}, reported: map[string]bool{},
		tmpfsMounts: map[string]string{}, singleWriters: map[string]int{}, unfilled: map[string]bool{},
		result: &Result{Volumes: map[string]*Volume{}, Record: in.Record.Clone()}}
	for _, name := range sortedKeys(t.all) {
		for target, d := range t.all[name].DependsOn {
			t.oneShots[target] = t.oneShots[target] || d.Condition == types.ServiceConditionCompletedSuccessfully
			if owner, isHook := d.Extensions[HookExtension].(string); isHook {
				t.hookOwners[target] = owner
			}
		}
		for _, link := range t.all[name].Links {
			if target, alias, found := strings.Cut(link, ":"); found {
				t.links[target] = append(t.links[target], alias)
			}
		}
	}
	t.findWritablePaths()
	t.choosePathStorage()
	t.checkProjectKeys()
	t.assignLANAddresses()
	groups := t.groupServices()
	jobs := map[string]*Job{}
	var builders []*jobBuilder
	for _, owner := range sortedKeys(groups) {
		b := t.translateJob(groups[owner], nil)
		jobs[owner], builders = b.job, append(builders, b)
	}
	colocateWriters(builders, builders)
	t.warnOfUnfilledVolumes(builders)
	t.checkPortClashes(groups)
	t.orderJobs(jobs)
	if in.OneOff != nil {
		b := t.translateJob([]types.ServiceConfig{t.oneOffService()}, in.OneOff)
		t.result.OneOff, builders = b.job, append(builders, b)
		colocateWriters([]*jobBuilder{b}, builders)
	}
	t.pinJobs(builders)
	for _, b := range builders {
		b.job.HCL = b.root.Format()
	}
	t.result.NativeVolumes = t.nativeVolumes()
	return t.result
}

// groupServices returns the services of each job, by the name of the one that owns the network,
// which comes first.
func (t *translator) groupServices() map[string][]types.ServiceConfig {
	groups := map[string][]types.ServiceConfig{}
	for _, name := range sortedKeys(t.Project.Services) {
		s := t.Project.Services[name]
		if IsDockerTraefik(s) && t.UseIngress {
			t.warn(serviceKey(name), "the ingress replaces this service; its certificate and entry point settings are not used")
			continue
		}
		t.ownTraefik = t.ownTraefik || isTraefik(s)
		owner := t.networkOwner(s).Name
		if _, enabled := t.Project.Services[owner]; !enabled {
			t.fail(serviceKey(name, "network_mode"), "service %q is not enabled: activate its profile", owner)
		} else if owner == name {
			groups[owner] = slices.Insert(groups[owner], 0, s)
		} else {
			groups[owner] = append(groups[owner], s)
		}
	}
	return groups
}

// networkOwner follows network_mode: service:NAME to the service that has the network.
func (t *translator) networkOwner(s types.ServiceConfig) types.ServiceConfig {
	for range t.all {
		name, shares := strings.CutPrefix(s.NetworkMode, types.ServicePrefix)
		owner, exists := t.all[name]
		if !shares || !exists {
			break
		}
		s = owner
	}
	return s
}

// oneOffService returns the service of Input.OneOff with a network of the same kind as the service's.
func (t *translator) oneOffService() types.ServiceConfig {
	s := t.OneOff.Service
	owner := t.networkOwner(s)
	s.NetworkMode, s.Networks = owner.NetworkMode, owner.Networks
	s.MacAddress, s.HealthCheck = "", &types.HealthCheckConfig{Disable: true}
	if !t.OneOff.ServicePorts {
		s.Ports = nil
	}
	return s
}

// orderJobs sets the dependencies of the jobs, and lists the jobs in an order that satisfies them.
func (t *translator) orderJobs(byOwner map[string]*Job) {
	byService := map[string]*Job{}
	for _, j := range byOwner {
		for _, name := range j.Services {
			byService[name] = j
		}
	}
	visiting, done := map[*Job]bool{}, map[*Job]bool{}
	var visit func(*Job)
	visit = func(j *Job) {
		if done[j] {
			return
		}
		visiting[j] = true
		for _, name := range j.Services {
			for _, target := range sortedKeys(t.all[name].DependsOn) {
				d, other := t.all[name].DependsOn[target], byService[target]
				switch {
				case other == nil, other == j && target == j.Services[0] && d.Condition != types.ServiceConditionCompletedSuccessfully:
				case other == j:
					t.warn(serviceKey(name, "depends_on", target), "has no effect: services that share a network wait only until %q runs or is healthy", j.Services[0])
				case visiting[other]:
					t.warn(serviceKey(name, "depends_on", target), "has no effect: services that share a network start together, which makes this a cycle")
				default:
					visit(other)
					linked := slices.ContainsFunc(t.all[name].Links, func(link string) bool { return strings.HasPrefix(link+":", target+":") })
					d.Restart = d.Restart && !linked // links imply it, but a name keeps its address here
					j.DependsOn = append(j.DependsOn, Dependency{Service: target, Condition: d.Condition, Restart: d.Restart, Optional: !d.Required,
						Hook: t.hookOwners[target] != ""})
				}
			}
		}
		visiting[j], done[j] = false, true
		t.result.Jobs = append(t.result.Jobs, j)
	}
	for _, owner := range sortedKeys(byOwner) {
		visit(byOwner[owner])
	}
}

func sortedKeys[M ~map[string]V, V any](m M) []string { return slices.Sorted(maps.Keys(m)) }

// slug reduces text to at most limit lowercase letters, digits and single dashes.
func slug(text string, limit int) string {
	words := strings.FieldsFunc(strings.ToLower(text), func(c rune) bool { return (c < 'a' || c > 'z') && (c < '0' || c > '9') })
	text = strings.Join(words, "-")
	return strings.TrimRight(text[:min(len(text), limit)], "-")
}

// uniqueSlug is a slug that differs for different texts.
func uniqueSlug(text string, limit int) string {
	sum := sha256.Sum256([]byte(text))
	return strings.TrimLeft(slug(text, limit-7)+"-"+hex.EncodeToString(sum[:3]), "-")
}

// dnsLabel returns text if it is a DNS label, and otherwise one that is derived from it.
func dnsLabel(text string) string {
	if slug(text, 63) == text {
		return text
	}
	return uniqueSlug(text, 63)
}
