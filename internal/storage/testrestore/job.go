// This file derives the isolated copy of a service. It lists what the copy gets, not what it loses, so that
// a new job field is left out until someone adds it here.

package testrestore

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/backupaction"
)

// minHealthyTime is how long the copy must run without failing.
const minHealthyTime = 5 * time.Second

// Copy is the job that runs a service on restored volumes.
type Copy struct {
	Job     *cluster.Job
	Checks  Checks   // to run once its allocation is healthy; they cannot reach a task from outside
	Omitted []string // the tasks, mounts and privileges that the copy lacks, for display
}

// Copy returns the service without a network, host access or other data. restored has the name of the
// scratch volume for each restored volume; the group's other volumes are empty. The job shares memory with
// the service's.
func (s *Service) Copy(test, node cluster.ID, restored map[string]string) Copy {
	job := cluster.DefaultJob(cluster.JobTypeService)
	job.ID, job.ParentID, job.Namespace = s.Job.BackupTestID(test), s.Job.ID, s.Job.Namespace
	job.Name = s.Job.Name                          // templates find their variables by it
	job.NodePool, job.Priority = s.Job.NodePool, 1 // it preempts nothing
	job.Constraints = []cluster.Constraint{{LTarget: "${node.unique.id}", Operand: "=", RTarget: node.String()}}
	job.Meta = maps.Clone(s.Job.Meta)
	maps.DeleteFunc(job.Meta, func(key, _ string) bool { // these would make it a part of its project
		return strings.HasPrefix(key, "compose_") || strings.HasPrefix(key, "kube_")
	})
	tasks := s.tasks(restored)
	c := Copy{Job: &job, Checks: Checks{Checks: s.checks(tasks), Task: s.Task.Name, Timeout: job.Update.HealthyDeadline}}
	if u := s.Group.Update; u != nil {
		c.Checks.Timeout = max(cmp.Or(u.HealthyDeadline, c.Checks.Timeout), 2*minHealthyTime)
	}
	job.Update.MinHealthyTime, job.Update.HealthyDeadline, job.Update.ProgressDeadline = minHealthyTime, c.Checks.Timeout, 0
	if !s.usesContainerHealth(tasks) {
		job.Update.HealthCheck = cluster.HealthCheckTaskStates
	}

	g := cluster.DefaultGroup(&job)
	g.Name, g.Meta, g.EphemeralDisk.SizeMB = s.Group.Name, s.Group.Meta, s.Group.EphemeralDisk.SizeMB
	g.RestartPolicy.Attempts, g.ReschedulePolicy.Unlimited = 0, false
	g.Networks, g.ScratchVolumes = []cluster.Network{s.network(tasks)}, slices.Clone(s.Group.ScratchVolumes)
	g.Volumes = map[string]*cluster.VolumeRequest{}
	for i := range s.Group.Tasks {
		t := &s.Group.Tasks[i]
		if !slices.Contains(tasks, t) {
			c.Omitted = append(c.Omitted, "task "+t.Name)
			continue
		}
		task, omitted := copyTask(&g, t)
		if t == s.Task {
			task.Lifecycle = nil
		}
		task.VolumeMounts = s.mounts(&g, t, restored)
		g.Tasks, c.Omitted = append(g.Tasks, task), append(c.Omitted, omitted...)
	}
	job.TaskGroups = []cluster.TaskGroup{g}
	return c
}

// IsCopyOn reports whether the job is from Copy, for that node.
func IsCopyOn(job *cluster.Job, node cluster.ID) bool {
	return job.IsBackupTest() && slices.ContainsFunc(job.Constraints, func(c cluster.Constraint) bool { return c.RTarget == node.String() })
}

func copyTask(g *cluster.TaskGroup, t *cluster.Task) (task cluster.Task, omitted []string) {
	task = cluster.DefaultTask(g)
	task.Name, task.Driver, task.User, task.Env, task.Meta = t.Name, t.Driver, t.User, t.Env, t.Meta
	task.Artifacts, task.Secrets, task.Lifecycle, task.KillSignal = t.Artifacts, t.Secrets, t.Lifecycle, t.KillSignal
	task.PostStart = slices.DeleteFunc(slices.Clone(t.PostStart), func(h cluster.TaskHook) bool { return h.HTTPGet != "" })
	task.LogConfig.MaxFiles, task.LogConfig.MaxFileSizeMB = 1, 1
	r := &task.Resources
	r.CPU = cmp.Or(t.Resources.CPU, r.CPU) // it reserves no cores
	r.MemoryMB, r.MemoryMaxMB, r.SecretsMB = t.Resources.MemoryMB, t.Resources.MemoryMaxMB, t.Resources.SecretsMB
	for _, template := range t.Templates {
		template.ChangeMode, template.ChangeSignal, template.ChangeScript = "noop", "", nil
		task.Templates = append(task.Templates, template)
	}
	task.Actions = slices.DeleteFunc(slices.Clone(t.Actions), func(a cluster.Action) bool {
		return a.Name != backupaction.Test && a.Name != backupaction.Load
	})
	if task.Config, omitted = isolateConfig(t.Config); len(t.Resources.Devices) > 0 {
		omitted = append(omitted, "devices")
	}
	return task, omitted
}

// mounts returns the task's mounts, and adds their volumes to g. Even a read-only mount of another volume
// could have a socket that leads to production.
func (s *Service) mounts(g *cluster.TaskGroup, t *cluster.Task, restored map[string]string) (mounts []cluster.VolumeMount) {
	for _, m := range t.VolumeMounts {
		m.PropagationMode = "private"
		switch request, scratch := s.Group.Volumes[m.Volume], restored[s.sourceOf(m)]; {
		case request == nil:
		case scratch != "":
			g.Volumes[m.Volume] = &cluster.VolumeRequest{Name: m.Volume, Type: "host", Source: scratch, ReadOnly: request.ReadOnly,
				FSGroup: request.FSGroup, FSGroupChange: request.FSGroupChange}
		case m.Populate: // the image's own files show instead
			continue
		default:
			m.Volume = fmt.Sprint("backup-test-empty-", slices.Index(s.Volumes(), s.sourceOf(m)))
			if g.ScratchVolume(m.Volume) == nil {
				g.ScratchVolumes = append(g.ScratchVolumes, cluster.ScratchVolume{Name: m.Volume, FSGroup: request.FSGroup})
			}
		}
		mounts = append(mounts, m)
	}
	return mounts
}

// network has only loopback. Its ports are not published, but tell the tasks where to listen.
func (s *Service) network(tasks []*cluster.Task) cluster.Network {
	n, declared, mapped := cluster.Network{Mode: cluster.NetworkNone}, slices.Clone(s.Group.Networks), map[string]any{}
	for _, t := range tasks {
		declared = append(declared, t.Resources.Networks...)
		hostname, _ := t.Config["hostname"].(string)
		n.Hostname = cmp.Or(n.Hostname, hostname)
		for _, block := range blocksOf(t.Config["port_map"]) {
			maps.Copy(mapped, block)
		}
	}
	for _, d := range declared {
		n.Hostname = cmp.Or(n.Hostname, d.Hostname)
		for _, p := range slices.Concat(d.ReservedPorts, d.DynamicPorts) {
			to, _ := strconv.Atoi(fmt.Sprint(mapped[p.Label]))
			if !slices.ContainsFunc(n.DynamicPorts, func(other cluster.Port) bool { return other.Label == p.Label }) {
				n.DynamicPorts = append(n.DynamicPorts, cluster.Port{Label: p.Label, To: cmp.Or(to, max(p.To, 0), p.Value)})
			}
		}
	}
	return n
}

// usesContainerHealth reports whether the health checks of the images count in production.
func (s *Service) usesContainerHealth(tasks []*cluster.Task) bool {
	hasChecks := slices.ContainsFunc(s.Group.AllServices(), func(service *cluster.Service) bool { return len(service.Checks) > 0 })
	return !hasChecks || slices.ContainsFunc(tasks, s.Group.RequiresContainerHealth)
}

// checks returns the probes of the tasks, and the checks that count for their health in a deployment.
func (s *Service) checks(tasks []*cluster.Task) (all []Check) {
	runs := func(task string) bool {
		return slices.ContainsFunc(tasks, func(t *cluster.Task) bool { return t.Name == task && t.IsLongRunning() })
	}
	addServices := func(services []cluster.Service, owner string) {
		for _, service := range services {
			for _, c := range service.Checks {
				c.TaskName, c.Name = cmp.Or(c.TaskName, service.TaskName, owner), cmp.Or(c.Name, c.Type+" check of service "+service.Name)
				if c.PortLabel == "" || c.Expose {
					c.PortLabel = service.PortLabel
				}
				if c.OnUpdate != cluster.OnUpdateIgnore && (c.TaskName == "" || runs(c.TaskName)) {
					all = append(all, Check{Check: c, Owner: owner})
				}
			}
		}
	}
	addServices(s.Group.Services, "")
	for _, t := range tasks {
		addServices(t.Services, t.Name)
		for name, p := range t.Probes() {
			c := cluster.Check{Name: name + " of task " + t.Name, Type: p.Type, TaskName: t.Name, PortLabel: strconv.Itoa(p.Port),
				Path: p.Path, Protocol: p.Protocol, Header: p.Header, GRPCService: p.GRPCService,
				Command: p.Command, Args: p.Args, Timeout: p.Timeout}
			if p.Type == cluster.ProbeExec {
				c.Type = cluster.CheckScript
			}
			all = append(all, Check{Check: c, Owner: t.Name, IsProbe: true})
		}
	}
	return all
}
