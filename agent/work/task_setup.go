// This file prepares a task for its driver before it starts.

package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/artifact"
	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/agent/work/internal/nodevolumes"
	"github.com/cluster/cluster/agent/work/internal/redact"
	"github.com/cluster/cluster/agent/work/internal/render"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// taskSetup holds the state of preparing a task for its driver.
type taskSetup struct {
	client   *Node
	alloc    *cluster.Allocation
	spec     *cluster.Task
	node     *cluster.Node
	driver   driver.Driver
	dirs     allocfs.Dir
	taskDirs cluster.TaskDirs // the task's directories as the task sees them
	scope    cluster.Scope
	rendered *render.Result  // rendered templates and secrets; nil if the task has none
	task     driver.Task     // filled in step by step
	notice   func(string)    // reports progress
	redactor redact.Redactor // for the values that scope has so far

	payload   string             // the dispatch payload's path in local/; "" if there is none
	artifacts []cluster.Artifact // those that were fetched, interpolated
	volumes   []nodevolumes.TaskVolume
	assigned  bool     // confirmAssignment has passed
	pins      []string // the sources of subpath mounts

	fsGroupVolumes map[string]nodevolumes.TaskVolume // those of volumes that need their fs_group, by block name
}

// setupSteps run in order before every start. Each builds on the previous ones.
var setupSteps = []func(*taskSetup, context.Context) error{
	(*taskSetup).makeDirs,
	(*taskSetup).writePayload,
	(*taskSetup).fetchArtifacts,
	(*taskSetup).renderTemplates,
	(*taskSetup).attachVolumes,
	(*taskSetup).checkNetworkSupport,
	(*taskSetup).configure,
	(*taskSetup).checkHostAccess,
	(*taskSetup).deferOwnerToDriver,
	(*taskSetup).shareIPC,
	(*taskSetup).mountTerminationLog,
}

// setUpTask creates and fills the directories of the i-th task, and builds its driver.Task. Its
// error and its notices are redacted. The caller calls releaseVolumes after the driver's Start.
func (n *Node) setUpTask(ctx context.Context, r allocRecord, i int, id string, d driver.Driver, notice func(string)) (*taskSetup, error) {
	p := n.newTaskSetup(r, i, id, d, notice)
	p.notice = func(text string) { notice(p.redactor.Text(text)) }
	for _, step := range setupSteps {
		if err := step(p, ctx); err != nil {
			p.releaseVolumes()
			return nil, p.redactor.Err(err)
		}
	}
	return p, nil
}

// newTaskSetup returns the setup of the i-th task before its first step.
func (n *Node) newTaskSetup(r allocRecord, i int, id string, d driver.Driver, notice func(string)) *taskSetup {
	a, spec, dirs := r.Alloc, r.spec(i), n.allocDir(r.Alloc.ID)
	self, seen := n.self.Load(), taskDirs(d, dirs, spec.Name)
	scope := a.TaskScope(self, spec.Name, seen)
	var own driver.Network
	ports := a.PortsFor(spec.Name, self)
	inside, implicit := n.taskImplicitNetwork(spec)
	if r.Network != nil && !a.Group().OwnNetwork() {
		ports = mapPorts(ports, inside)
	}
	if _, joined := n.joinedNetwork(a.Group(), spec); r.Network != nil && (implicit || joined == joinsAlloc || a.Group().OwnNetwork()) {
		own = n.networkFiles(a.ID).driverNetwork(r.Network.Namespace, r.Network.Hostname)
	}
	return &taskSetup{client: n, alloc: a, spec: spec, node: self, driver: d, dirs: dirs, taskDirs: seen, scope: scope, notice: notice, task: driver.Task{
		ID:         id,
		AllocID:    a.ID,
		Namespace:  a.Namespace(),
		Allowance:  self.Attributes[cluster.AttributeAllowance+a.Namespace()],
		JobID:      a.JobID(),
		Group:      a.TaskGroup,
		Name:       spec.Name,
		Driver:     spec.Driver,
		NodeID:     self.ID,
		NodeName:   self.Name,
		User:       cmp.Or(scope.Interpolate(spec.User), defaultUser(d)),
		Resources:  a.Granted(spec),
		Cores:      a.Grant(spec.Name).Cores,
		Ports:      ports,
		AllocDir:   dirs.Shared(),
		LocalDir:   dirs.Local(spec.Name),
		SecretsDir: dirs.Secrets(spec.Name),
		LogConfig:  spec.LogConfig,
		Network:    own,

		JobMeta: a.Job.Meta,
		Index:   int(a.Index),

		KillSignal:  spec.KillSignal,
		KillTimeout: stopTimeout(spec, n.config.MaxKillTimeout, n.config.MaxGracePeriod),
	}}
}

// defaultUser returns the driver's user for tasks that set none; "" is the agent's user.
func defaultUser(d driver.Driver) string {
	if r, ok := d.(driver.DefaultUserProvider); ok {
		return r.User()
	}
	return ""
}

func (s *taskSetup) makeDirs(context.Context) error {
	l := s.client.dirLayout(s.alloc, s.spec)
	if err := s.dirs.Create(s.spec.Name, s.task.User, l); err != nil {
		return err
	}
	if !s.spec.UsesClusterData() {
		return nil
	}
	return s.dirs.MountSecrets(s.spec.Name, s.task.User, l.SecretsMode, s.spec.Resources.SecretsMB, s.alloc.Group().Pod)
}

// writePayload writes the dispatch payload, if the task requests it.
func (s *taskSetup) writePayload(context.Context) error {
	if s.spec.DispatchPayload == nil || len(s.alloc.Job.Payload) == 0 {
		return nil
	}
	s.payload = strings.TrimPrefix(s.scope.Interpolate(s.spec.DispatchPayload.File), s.taskDirs.Local+"/") // the job may use the task's view of local/
	return s.dirs.WritePayload(s.spec.Name, s.payload, s.task.User, s.alloc.Job.Payload)
}

// fetchArtifacts downloads the task's artifacts in order, because a later one may overwrite an
// earlier one.
func (s *taskSetup) fetchArtifacts(ctx context.Context) error {
	if len(s.spec.Artifacts) == 0 {
		return nil
	}
	scope := s.scope
	if s.spec.UsesClusterData() { // headers and options may reference secrets
		k, err := s.client.renderAndWrite(ctx, s.alloc, s.spec, s.driver, false, s.notice)
		s.redactor = redact.New(s.alloc, s.spec, k.Given)
		if err != nil {
			return err
		}
		scope = s.alloc.TaskScopeWith(s.node, s.spec.Name, s.taskDirs, k.Given)
	}
	into := artifact.Destination{Root: string(s.dirs), Task: s.spec.Name, Namespace: s.alloc.Namespace(), UID: -1, GID: -1}
	if uid, gid, ok := allocfs.LookupOwner(s.task.User); ok {
		into.UID, into.GID = uid, gid
	}
	for _, a := range s.spec.Artifacts {
		a.GetterSource, a.RelativeDest = scope.Interpolate(a.GetterSource), scope.Interpolate(a.RelativeDest)
		a.GetterOptions, _ = scope.InterpolateValue(a.GetterOptions).(map[string]string)
		a.GetterHeaders, _ = scope.InterpolateValue(a.GetterHeaders).(map[string]string)
		if a.RelativeDest != "" {
			relPath, err := allocfs.ResolveTaskPath(s.spec.Name, a.RelativeDest, s.taskDirs)
			if err != nil {
				return withCause(cluster.CauseFileMissing, driver.Invalidf("fetch artifact: destination %w", err))
			}
			a.RelativeDest = "../" + relPath + strings.Repeat("/", len(a.RelativeDest)-len(strings.TrimRight(a.RelativeDest, "/")))
		}
		err := withCause(cluster.CauseFileMissing, s.client.fetcher.Fetch(ctx, a, into, s.notice))
		if errors.Is(err, artifact.ErrInvalid) {
			return driver.Invalidf("%w", err)
		}
		if err != nil {
			return err
		}
		s.artifacts = append(s.artifacts, a)
	}
	return nil
}

// renderTemplates writes the task's secrets, identity tokens and templates. It waits for missing
// data.
func (s *taskSetup) renderTemplates(ctx context.Context) error {
	if !s.spec.UsesClusterData() {
		return nil
	}
	k, err := s.client.renderAndWrite(ctx, s.alloc, s.spec, s.driver, true, s.notice)
	s.redactor = redact.New(s.alloc, s.spec, k.Given)
	if err != nil {
		return err
	}
	s.rendered = &k
	s.scope = s.alloc.TaskScopeWith(s.node, s.spec.Name, s.taskDirs, k.Given)
	return nil
}

// configure interpolates the task's environment and driver configuration.
func (s *taskSetup) configure(context.Context) error {
	devices := s.alloc.Grant(s.spec.Name).Devices
	paths, missing := s.node.DevicePaths(devices)
	if missing != "" {
		return fmt.Errorf("attach the task's devices: %s no longer exists", missing)
	}
	s.task.Devices = paths
	var given cluster.TaskInputs
	if s.rendered != nil {
		given = s.rendered.Given
	}
	s.task.Env = s.scope.Env()
	if s.rendered != nil || s.alloc.Job.Dispatched {
		s.task.Verbatim = s.verbatim(given)
	}
	s.task.Config, _ = s.scope.InterpolateValue(s.spec.Config).(map[string]any)
	if _, ok := s.driver.(driver.Mounter); ok {
		onNode := s.alloc.TaskScopeWith(s.node, s.spec.Name, s.dirs.HostDirs(s.spec.Name), given)
		if err := checkOwnDirectories(s.alloc.Job, s.spec.Config, onNode, s.dirs.HostDirs(s.spec.Name)); err != nil {
			return err
		}
		s.task.NodeConfig, _ = onNode.InterpolateValue(s.spec.Config).(map[string]any)
	}
	return s.configureNetwork()
}

// checkOwnDirectories refuses a project's task whose config uses a name of its directories that its
// environment has redefined. The servers take a mount of those for one inside the allocation.
func checkOwnDirectories(job *cluster.Job, config map[string]any, scope cluster.Scope, dirs cluster.TaskDirs) error {
	if job.Meta[cluster.MetaComposeProject] == "" {
		return nil
	}
	text, env := fmt.Sprint(config), scope.Env()
	for name, want := range map[string]string{"NOMAD_ALLOC_DIR": dirs.Alloc, "NOMAD_TASK_DIR": dirs.Local, "NOMAD_SECRETS_DIR": dirs.Secrets} {
		if env[name] != want && strings.Contains(text, "${"+name+"}") {
			return fmt.Errorf("the task's config uses ${%s}, which its environment redefines: rename that variable", name)
		}
	}
	return nil
}

func (n *Node) allocDir(id cluster.ID) allocfs.Dir {
	return allocfs.Dir(filepath.Join(n.config.AllocDir, id.String()))
}

// taskDirs returns the task's directories as the task sees them.
func taskDirs(d driver.Driver, dirs allocfs.Dir, task string) cluster.TaskDirs {
	if m, ok := d.(driver.Mounter); ok {
		inside := m.Mounts()
		return cluster.TaskDirs{Alloc: inside.AllocDir, Local: inside.LocalDir, Secrets: inside.SecretsDir}
	}
	return dirs.HostDirs(task)
}

// dirLayout returns the layout of one task of the allocation.
func (n *Node) dirLayout(a *cluster.Allocation, spec *cluster.Task) allocfs.Layout {
	all := a.Group().Tasks
	tasks := make([]allocfs.PathAccess, len(all))
	for i := range all {
		tasks[i] = n.pathAccess(a, &all[i])
	}
	return allocfs.LayoutFor(tasks, slices.IndexFunc(all, func(t cluster.Task) bool { return t.Name == spec.Name }))
}

func (n *Node) pathAccess(a *cluster.Allocation, spec *cluster.Task) allocfs.PathAccess {
	d, self := n.config.Drivers[spec.Driver], n.self.Load()
	switch {
	case os.Geteuid() != 0, spec.Driver == "wait":
		return allocfs.PathAccess{Kind: allocfs.AsAgent}
	case spec.HasImage() && self.Drivers["docker"].Attributes["driver.docker.userns"] != "":
		return allocfs.PathAccess{Kind: allocfs.AsAnyUser} // the engine mounts as a user that is not known here
	case hasOwnFilesystem(d) && defaultUser(d) == "":
		return allocfs.PathAccess{Kind: allocfs.ImageMounts}
	case hasOwnFilesystem(d):
		return allocfs.PathAccess{Kind: allocfs.ChrootMounts}
	}
	user := taskUser(a, spec, self)
	if user == "" {
		user = defaultUser(d)
	}
	if uid, _, ok := allocfs.LookupOwner(user); ok && uid != 0 {
		return allocfs.PathAccess{Kind: allocfs.AsUser, UID: uid}
	}
	return allocfs.PathAccess{Kind: allocfs.AsAnyUser}
}

// hasOwnFilesystem reports whether the driver isolates its tasks' file system.
func hasOwnFilesystem(d driver.Driver) bool {
	_, ok := d.(driver.Mounter)
	return ok
}
