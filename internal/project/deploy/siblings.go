// This file keeps deployments of the same files apart, such as staging and production. Each is a sibling
// of the others. What a project has deployed stays as it is, so only the later one gives way.

package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// sibling is another deployment of the project's files.
type sibling struct {
	name   string
	jobs   []*cluster.Job  // none after `down`
	record *project.Record // nil if the token may not read it
}

// separateFromSiblings updates Record.Copy. It needs a translation, and makes another one necessary.
func (p *planner) separateFromSiblings(ctx context.Context) (err error) {
	if err := p.findSiblings(ctx); err != nil || len(p.siblings) == 0 && !p.record.Copy.HasOwnHosts() {
		return err
	}
	if p.deployed, err = p.readProjectJobs(ctx, p.config.Name); err != nil {
		return err
	}
	own := project.ClaimsOf(p.deployed...)
	var problems []project.Problem
	for _, s := range p.siblings {
		theirs := project.ClaimsOf(s.jobs...)
		p.separateNetworks(s.name, own, theirs)
		problems = append(problems, p.inseparableClaims(s.name, own, theirs)...)
		if p.config.Name == p.bundle.DefaultName { // it is the original, so its conflicts are refused
			continue
		}
		p.separatePortsAndNames(s.name, own, theirs)
		if err := p.separateHosts(ctx, s, own, theirs); err != nil {
			return err
		}
	}
	p.renameNewHosts(own)
	if err := p.report(problems...); err != nil {
		return err
	}
	return p.checkCopySupported(ctx)
}

// checkCopySupported refuses the first Record.Copy while a server of version 0.4.0 could not read it.
func (p *planner) checkCopySupported(ctx context.Context) error {
	if !p.record.Copy.IsZero() || p.plan.Record.Copy.IsZero() {
		return nil
	}
	features, err := p.jobFeatures(ctx)
	if err != nil || features.ServerLevel >= level3 {
		return err
	}
	return cluster.Errorf(cluster.CodeRejected, "keep project %q apart from project %q: a server of this cluster does not support second copies, "+
		"so nothing was changed: upgrade all servers first, or give this project its own host names, ports, networks and container names",
		p.config.Name, p.siblings[0].name)
}

// findSiblings takes a project for a sibling if it has the same origin or the files' default name, and if
// the services that both have run the same images.
func (p *planner) findSiblings(ctx context.Context) error {
	for _, name := range p.otherProjects() {
		if p.bundle.DefaultName == "" || !slices.ContainsFunc(p.bundle.Jobs, func(j *project.Job) bool {
			return p.jobs[project.JobID(name, j.Services[0])].Meta[project.MetaProject] == name
		}) {
			continue
		}
		s := sibling{name: name}
		var err error
		if s.record, err = p.readOtherRecord(ctx, name); err != nil {
			return err
		}
		if name != p.bundle.DefaultName && (s.record == nil || s.record.Dir == "" || s.record.Origin() != p.request.Origin) {
			continue
		}
		if s.jobs, err = p.readProjectJobs(ctx, name); err != nil {
			return err
		}
		if len(s.jobs) > 0 && !slices.ContainsFunc(s.jobs, p.runsOtherImage) {
			p.siblings = append(p.siblings, s)
		}
	}
	return p.findRemovedOriginal(ctx)
}

// findRemovedOriginal adds the project with the files' default name if it has no jobs, because its data stays.
func (p *planner) findRemovedOriginal(ctx context.Context) error {
	name := p.bundle.DefaultName
	if name == "" || name == p.config.Name || slices.Contains(p.otherProjects(), name) {
		return nil
	}
	record, err := p.readOtherRecord(ctx, name)
	if record != nil {
		p.siblings = append(p.siblings, sibling{name: name, record: record})
	}
	return err
}

// readProjectJobs returns those of a project's services that the token may read.
func (p *planner) readProjectJobs(ctx context.Context, name string) (jobs []*cluster.Job, _ error) {
	for _, id := range slices.Sorted(maps.Keys(p.jobs)) {
		if p.jobs[id].Meta[project.MetaProject] != name || p.isOneOff(id) || p.jobs[id].ParentID != "" {
			continue
		}
		switch job, _, err := p.client.Job(ctx, id, p.query()); {
		case err == nil:
			jobs = append(jobs, job)
		case !isNotFound(err) && !isDenial(err):
			return nil, fmt.Errorf("read job %q: %w", id, err)
		}
	}
	return jobs, nil
}

// runsOtherImage reports whether the files give one of the job's services an image of another repository.
func (p *planner) runsOtherImage(job *cluster.Job) bool {
	return slices.ContainsFunc(project.Tasks(job), func(t *cluster.Task) bool {
		source, declared := p.bundle.Images[t.Name]
		return declared && !source.CanBuild && repositoryOf(source.Name) != repositoryOf(project.TaskImage(t).Reference)
	})
}

func repositoryOf(image string) string {
	name, _, _ := strings.Cut(image, "@")
	if i := strings.LastIndexByte(name, ':'); i > strings.LastIndexByte(name, '/') {
		return name[:i]
	}
	return name
}

func (p *planner) wantedClaims() project.Claims {
	var jobs []*cluster.Job
	for _, j := range p.selected {
		jobs = append(jobs, j.spec)
	}
	return project.ClaimsOf(jobs...)
}

// contested returns the wanted values that a sibling has, and the project does not have yet.
func contested[T comparable](wanted, own, theirs []T) []T {
	return slices.DeleteFunc(slices.Clone(wanted), func(v T) bool { return !slices.Contains(theirs, v) || slices.Contains(own, v) })
}

func (p *planner) separateNetworks(other string, own, theirs project.Claims) {
	decided := &p.plan.Record.Copy
	for _, name := range theirs.Networks {
		switch {
		case slices.Contains(decided.Networks, name), !slices.ContainsFunc(p.selected, func(j *selectedJob) bool { return joins(j.spec, name) }):
		case slices.Contains(own.Networks, name):
			p.warn(warning("project %q has services of the same names in network %q, so each project's answer for the other's: "+
				"remove the copy with `cluster down`, which keeps its data, and deploy it again", other, name))
		case slices.Contains(p.bundle.ExternalNetworks, name):
			decided.Networks = append(decided.Networks, name)
			p.confirm(project.ConfirmSharedData, "Project %q is also in the external network %q. This project's names there start with %s-, "+
				"but while one of its services does not run, the others reach that of %[1]q instead. Join the network?", other, name, p.config.Name)
		default:
			decided.Networks = append(decided.Networks, name)
			p.warn(warning("project %q has the network %q, so this project gets a private one instead", other, name))
		}
	}
}

func joins(job *cluster.Job, network string) bool {
	return slices.ContainsFunc(job.TaskGroups[0].Attachments(), func(a cluster.NetworkAttachment) bool { return a.Name == network })
}

// inseparableClaims returns a problem for each claim of a sibling that has no substitute.
func (p *planner) inseparableClaims(other string, own, theirs project.Claims) (problems []project.Problem) {
	for _, j := range p.selected {
		wanted := project.ClaimsOf(j.spec)
		for _, address := range contested(wanted.LANAddresses, own.LANAddresses, theirs.LANAddresses) {
			problem := j.Fatal("project %q has the LAN address %s: give this copy another one, as with a variable or an override file", other, address)
			problem.Path = "macvlan"
			problems = append(problems, problem)
		}
		for _, rule := range contested(wanted.Rules, own.Rules, theirs.Rules) {
			problem := j.Fatal("project %q has the same rule, %s, and this copy would get its requests while it is stopped: add a host name to the rule", other, rule)
			problem.Path = "tags"
			problems = append(problems, problem)
		}
	}
	return problems
}

func (p *planner) separatePortsAndNames(other string, own, theirs project.Claims) {
	decided := &p.plan.Record.Copy
	for _, j := range p.selected { // the job lacks the name until it gets its optional settings
		decided.ContainerNames = lists.AppendUnique(decided.ContainerNames, contested(j.ContainerNames, own.ContainerNames, theirs.ContainerNames)...)
	}
	// A service in the host's network would connect to the sibling's port, so the copy needs another node.
	if slices.ContainsFunc(p.selected, func(j *selectedJob) bool { return len(j.spec.TaskGroups[0].Networks) == 0 }) {
		return
	}
	for _, port := range contested(p.wantedClaims().Ports, own.Ports, theirs.Ports) {
		decided.Ports = lists.AppendUnique(decided.Ports, port)
		p.warn(warning("project %q publishes port %d, so this copy gets a free port instead, which `cluster ps%s %s` shows", other, port, p.namespaceArgument(), p.config.Name))
	}
}

func (p *planner) separateHosts(ctx context.Context, s sibling, own, theirs project.Claims) error {
	decided := p.plan.Record.Copy.Hosts
	hosts := contested(slices.Concat(p.wantedClaims().Hosts, slices.Sorted(maps.Keys(decided))), own.Hosts, theirs.Hosts)
	for _, host := range hosts {
		switch handedOver, err := p.isHandedOver(ctx, s, host); {
		case err != nil:
			return err
		case handedOver:
			decided[host] = host
		case decided[host] == "" || decided[host] == host:
			decided[host] = project.CopyHost(p.config.Name, host)
			p.warn(warning("%s belongs to project %q, so this copy gets %s. To move the name here instead, run `cluster ingress handover%s %s %s`, and deploy again",
				host, s.name, decided[host], p.namespaceArgument(), cluster.ShellWord(host), p.config.Name))
		}
	}
	return nil
}

// isHandedOver asks the servers whether the project may have the sibling's routes for a host name.
func (p *planner) isHandedOver(ctx context.Context, s sibling, host string) (bool, error) {
	var wanted []api.DeclaredRoute
	for _, job := range s.jobs {
		if job.Stop && (s.record == nil || s.record.HasWithdrawn(job)) { // the servers may not count its routes
			continue
		}
		for _, routes := range project.RoutesOf(job) {
			others := map[string]string{}
			for _, name := range routes.Hosts() {
				others[name] = name + ".invalid"
			}
			if others[host] != "" {
				delete(others, host)
				wanted = append(wanted, api.DeclaredRoute{Project: p.config.Name, Source: job.ID, Service: routes.Service, Tags: project.RenameHosts(routes.Tags, others)})
			}
		}
	}
	if len(wanted) == 0 {
		return false, nil
	}
	refused, err := p.client.CheckRoutes(ctx, wanted, p.query())
	if isUnavailableRoute(err) {
		return false, nil
	}
	return err == nil && len(refused) == 0, err
}

// renameNewHosts keeps a copy from taking a host name that the files have gained, before the original is
// deployed with it. A name that contains the project's is meant for the copy.
func (p *planner) renameNewHosts(own project.Claims) {
	decided := p.plan.Record.Copy
	known := slices.Concat(own.Hosts, slices.Collect(maps.Keys(decided.Hosts)), slices.Collect(maps.Values(decided.Hosts)))
	for _, host := range p.wantedClaims().Hosts {
		if decided.HasOwnHosts() && !slices.Contains(known, host) && !strings.Contains(host, p.config.Name) {
			decided.Hosts[host] = project.CopyHost(p.config.Name, host)
			p.warn(warning("project %q is a copy with its own host names, so it gets %s instead of %s", p.config.Name, decided.Hosts[host], host))
		}
	}
}

// checkSharedData asks before the project begins to write to data that a sibling uses. It requires the
// nodes of the host paths.
func (p *planner) checkSharedData(context.Context) error {
	for _, s := range p.siblings {
		if shared := slices.Concat(p.sharedVolumes(s), p.sharedHostPaths(s)); len(shared) > 0 {
			p.confirm(project.ConfirmSharedData, "Project %q would write to the data of project %q: %s. For separate data, "+
				"use ${COMPOSE_PROJECT_NAME} in these names and paths. Share the data?", p.config.Name, s.name, strings.Join(shared, ", "))
		}
	}
	return nil
}

// sharedVolumes describes the volumes that the project does not write to yet, and whose data the sibling has.
func (p *planner) sharedVolumes(s sibling) (shared []string) {
	var wanted, own, theirs []string
	for _, j := range p.selected {
		wanted = lists.AppendUnique(wanted, writableMounts(j.spec)...)
	}
	for _, job := range p.deployed {
		own = append(own, writableMounts(job)...)
	}
	for _, job := range s.jobs {
		theirs = slices.Concat(theirs, volumeNames(job), engineVolumesOf(job))
	}
	if s.record != nil {
		theirs = append(theirs, s.record.Volumes...)
	}
	if s.name == p.bundle.DefaultName {
		theirs = append(theirs, p.volumesOfRemovedServices(s.name)...)
	}
	for _, name := range wanted {
		switch v := p.bundle.Volumes[name]; {
		case slices.Contains(own, name):
		case slices.Contains(theirs, name):
			shared = append(shared, fmt.Sprintf("volume %q", name))
		case v == nil:
		case v.Directory != nil && s.usesPath(*v.Directory):
			shared = append(shared, v.Directory.Path)
		case v.Share != nil && slices.ContainsFunc(theirs, func(other string) bool { return sharesOverlap(&v.Share.Share, p.volumes[other].Share) }):
			shared = append(shared, v.Share.String())
		}
	}
	return shared
}

// volumesOfRemovedServices infers the volumes of the services that the original does not run, because its
// record lists only those that it has created. They are the ones that this project has not created
// either, unless the original has a counterpart, as with a name that contains ${COMPOSE_PROJECT_NAME}.
func (p *planner) volumesOfRemovedServices(original string) (names []string) {
	for _, j := range p.selected {
		if _, deployed := p.jobs[project.JobID(original, j.Services[0])]; deployed {
			continue
		}
		for _, name := range j.Volumes {
			_, exists := p.volumes[name]
			counterpart := strings.ReplaceAll(name, p.config.Name, original)
			_, hasOwn := p.volumes[counterpart]
			if exists && !slices.Contains(p.record.Volumes, name) && (counterpart == name || !hasOwn) {
				names = append(names, name)
			}
		}
	}
	return names
}

// writableMounts returns the volumes that a service's containers can write to. Its group also requests
// write access to a volume that it only fills from the image.
func writableMounts(job *cluster.Job) []string {
	names := engineVolumesOf(job)
	for _, t := range project.Tasks(job) {
		for _, m := range t.VolumeMounts {
			if !m.ReadOnly {
				names = append(names, m.Volume)
			}
		}
	}
	return names
}

func (p *planner) sharedHostPaths(s sibling) (shared []string) {
	record := p.plan.Record
	for _, j := range p.selected {
		for _, source := range j.HostPaths {
			at := project.NodeDirectory{Node: record.Node, Path: expandHome(record, source)}
			if p.record.Paths[source].Storage != project.OnHost && project.WritesHostPaths(j.spec) && s.usesPath(at) {
				shared = lists.AppendUnique(shared, source)
			}
		}
	}
	return shared
}

// usesPath reports whether the sibling has, or may have, data in the directory or around it.
func (s sibling) usesPath(dir project.NodeDirectory) bool {
	if s.record == nil {
		return true
	}
	used := slices.Collect(maps.Values(s.record.Directories))
	for source, decided := range s.record.Paths {
		if decided.Storage == project.OnHost {
			used = append(used, project.NodeDirectory{Node: s.record.Node, Path: expandHome(*s.record, source)})
		}
	}
	return slices.ContainsFunc(used, func(other project.NodeDirectory) bool {
		return other.Node == dir.Node && pathsOverlap(other.Path, dir.Path)
	})
}

func expandHome(r project.Record, source string) string {
	if rest, inHome := strings.CutPrefix(source, "~"); inHome {
		return r.Home + rest
	}
	return source
}

// sharesOverlap reports whether two shares have files in common. b may be nil.
func sharesOverlap(a, b *cluster.Share) bool {
	return b != nil && a.Type == b.Type && strings.EqualFold(a.Server, b.Server) && pathsOverlap(a.Path, b.Path)
}

func pathsOverlap(a, b string) bool { return fstree.IsWithin(a, b) || fstree.IsWithin(b, a) }
