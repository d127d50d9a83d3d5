// This file makes a Compose project a source for the deployment engine.

package composefile

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/projectdir"
	"github.com/cluster/cluster/jobspec/compose"
)

// Translator implements project.Source. Its options are those of compose.Input.
type Translator struct {
	*Project
	Files          *projectdir.Files
	Namespace      string
	Offline        bool
	PathsAsVolumes bool
	Paths          string
	LocalNode      cluster.ID // the node that has Files, or zero
	ToVolumes      map[string]*project.Replication
	UseIngress     *bool // nil keeps the choice in the record
	OneOff         *compose.OneOff
}

// Translate implements project.Source.
func (t *Translator) Translate(record project.Record) *project.Bundle {
	record.Home = cmp.Or(record.Home, t.Files.Home)
	if t.UseIngress != nil {
		record.UseIngress = *t.UseIngress
	}
	in := compose.Input{Project: t.Project.Project, Literals: t.Literals, Files: t.Files, Record: record,
		Offline: t.Offline, PathsAsVolumes: t.PathsAsVolumes, UseIngress: record.UseIngress, OneOff: t.OneOff,
		Paths: t.Paths, ToVolumes: t.ToVolumes, StoredMounts: t.storedMounts}
	if !t.LocalNode.IsZero() {
		in.Local = &compose.LocalNode{ID: t.LocalNode, RealPath: t.Files.RealPath}
	}
	if t.Namespace != cluster.DefaultNamespace {
		in.Namespace = t.Namespace
	}
	result := compose.Translate(in)
	b := &project.Bundle{OneOff: (*project.Job)(result.OneOff), Declared: t.DeclaredJobs(record), Volumes: result.Volumes,
		Images: t.imageSources(), Record: result.Record, NativeVolumes: result.NativeVolumes, BindSources: result.BindSources,
		DefaultName: t.defaultName()}
	for key, n := range t.Networks {
		if n.External {
			b.ExternalNetworks = append(b.ExternalNetworks, strings.ToLower(cmp.Or(n.Name, key)))
		}
	}
	slices.Sort(b.ExternalNetworks)
	for _, name := range t.DisabledServiceNames() {
		b.InactiveImages = append(b.InactiveImages, t.ImageSource(t.DisabledServices[name]).Name)
	}
	for _, j := range result.Jobs {
		b.Jobs = append(b.Jobs, (*project.Job)(j))
	}
	if t.OneOff != nil {
		for _, name := range slices.Sorted(maps.Keys(t.OneOff.Service.DependsOn)) {
			d := t.OneOff.Service.DependsOn[name]
			if d.Extensions[compose.HookExtension] != nil {
				continue
			}
			b.OneOff.DependsOn = append(b.OneOff.DependsOn,
				project.Dependency{Service: name, Condition: d.Condition, Optional: !d.Required})
		}
	}
	for _, found := range slices.Concat(t.Problems, result.Problems) {
		p := project.Problem{Service: found.Service(), Text: found.Text, Fatal: found.Fatal, Unreadable: project.UnreadablePath(found.Cause)}
		if p.Service != "" && len(found.Key) > 2 && found.Key[2] == "build" {
			p.Code = project.ProblemBuild
		}
		for _, p.Service = range t.affectedServices(found) {
			b.Problems = append(b.Problems, t.locateProblem(p, found.Key))
		}
	}
	return b
}

// defaultName returns the project's name without -p and COMPOSE_PROJECT_NAME.
func (p *Project) defaultName() string {
	name := filepath.Base(p.WorkingDir)
	for _, d := range p.sources.merged {
		if n := lookup(d.root, "name"); n != nil {
			name, _ = template.Substitute(n.Value, p.Environment.Resolve) // the library has accepted it
		}
	}
	return cmp.Or(loader.NormalizeProjectName(name), p.Name)
}

// affectedServices returns the services that a problem belongs to, where "" is the whole project. A
// secret or config that cannot be read blocks only the services that mount it.
func (p *Project) affectedServices(problem compose.Problem) (names []string) {
	if key := problem.Key; problem.Fatal && len(key) > 1 {
		for _, name := range p.ServiceNames() {
			s := p.Services[name]
			if key[0] == "secrets" && slices.ContainsFunc(s.Secrets, func(use types.ServiceSecretConfig) bool { return use.Source == key[1] }) ||
				key[0] == "configs" && slices.ContainsFunc(s.Configs, func(use types.ServiceConfigObjConfig) bool { return use.Source == key[1] }) {
				names = append(names, name)
			}
		}
	}
	if len(names) == 0 {
		return []string{problem.Service()}
	}
	return names
}

// DeclaredJobs returns the IDs of the jobs of all services, whatever their profiles, sorted.
func (p *Project) DeclaredJobs(record project.Record) (ids []string) {
	for name, s := range p.AllServices() {
		if !strings.HasPrefix(s.NetworkMode, types.ServicePrefix) && !(record.UseIngress && compose.IsDockerTraefik(s)) {
			ids = append(ids, project.JobID(p.Name, name))
		}
	}
	slices.Sort(ids)
	return ids
}

// ImageSource returns where a service's own keys say that its image comes from.
func (p *Project) ImageSource(s types.ServiceConfig) project.ImageSource {
	return project.ImageSource{Name: compose.ImageName(p.Name, s), Service: s.Name, CanPull: s.Image != "", CanBuild: s.Build != nil,
		AlwaysPull: s.PullPolicy == types.PullPolicyAlways, AlwaysBuild: s.PullPolicy == types.PullPolicyBuild,
		HostNetwork: s.Build != nil && s.Build.Network == cluster.NetworkHost}
}

// imageSources gives a service without a build section the source of the first one that builds its image.
func (p *Project) imageSources() map[string]project.ImageSource {
	byService, builds := map[string]project.ImageSource{}, map[string]project.ImageSource{}
	for _, name := range slices.Backward(p.ServiceNames()) {
		source := p.ImageSource(p.Services[name])
		if byService[name] = source; source.CanBuild {
			builds[source.Name] = source
		}
	}
	for name, source := range byService {
		if build, exists := builds[source.Name]; exists && !source.CanBuild {
			byService[name] = build
		}
	}
	return byService
}

// Explain implements project.Source.
func (p *Project) Explain(problem project.Problem) project.Problem {
	found := (&compose.Job{Services: []string{problem.Service}}).Problem(problem.Path, problem.Text, problem.Fatal)
	key := found.Key
	switch problem.Service = found.Service(); problem.Code {
	case project.ProblemImage, project.ProblemLoginRejected:
		key = append(key, "image")
	case project.ProblemBuild:
		key = append(key, "build")
	case project.ProblemIngressTag:
		key = append(key[:2], "x-cluster")
	case project.ProblemPortInUse:
		problem.Text += ", or route a host name to it with x-cluster: { host: … }"
	case project.ProblemVolumeMissing:
		problem.Text = "external " + problem.Text
	case project.ProblemMemory, project.ProblemCPU, project.ProblemNodeName, project.ProblemNodePool, project.ProblemArchitecture, project.ProblemConstraint:
		key = p.placementKey(problem.Service, problem.Code)
	case project.ProblemUnlimitedMemory:
		problem.Text = strings.Replace(problem.Text, "(memory_hard_limit = -1)", "(mem_limit is not set)", 1)
	case project.ProblemNoDockerEngine:
		if key = append(key, "volumes", "/docker.sock"); compose.IsDockerTraefik(p.Services[problem.Service]) {
			problem.Text += ". To replace Traefik with the ingress, which reads the same labels, pass --use-ingress"
		}
	}
	return p.locateProblem(problem, key)
}

// placementKey returns the key with the requirement that no node meets, or else that of the service.
func (p *Project) placementKey(service string, code project.ProblemCode) []string {
	const constraints, reservations = "deploy.placement.constraints", "deploy.resources.reservations"
	candidates := map[project.ProblemCode][]string{
		project.ProblemMemory:       {"mem_reservation", reservations + ".memory", "mem_limit"},
		project.ProblemCPU:          {reservations + ".cpus"},
		project.ProblemNodeName:     {"x-cluster.node", constraints},
		project.ProblemNodePool:     {"x-cluster.pool"},
		project.ProblemArchitecture: {"platform", constraints},
		project.ProblemConstraint:   {constraints},
	}
	for _, name := range candidates[code] {
		key := append([]string{"services", service}, strings.Split(name, ".")...)
		if slices.ContainsFunc(p.sources.merged, func(d document) bool { return lookup(d.root, key...) != nil }) {
			return key
		}
	}
	return []string{"services", service}
}

func (p *Project) locateProblem(problem project.Problem, key []string) project.Problem {
	if len(key) > 1 && key[0] == "services" && p.hooks[key[1]] != "" {
		key = slices.Concat([]string{"services", p.hooks[key[1]], "pre_start"}, key[2:])
	}
	problem.Position = p.Locate(key)
	if i := slices.IndexFunc(key, func(name string) bool { return strings.ContainsAny(name, "/: =") }); i >= 0 { // the text of a list item
		key = key[:i]
	}
	problem.Key = strings.Join(key, ".")
	return problem
}
