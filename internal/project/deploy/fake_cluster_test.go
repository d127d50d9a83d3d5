// This file simulates a cluster, in the fake time of a synctest bubble. Jobs are scheduled, containers
// need their images, secrets and volumes and write to the latter, and locks expire.

package deploy

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// The durations of the simulation.
const (
	scheduleTime = 70 * time.Millisecond
	startTime    = 1100 * time.Millisecond
	stopTime     = 40 * time.Second // longer than a lock lasts
	batchTime    = 5 * time.Second
)

var nodeA, nodeB = cluster.ID{0xa}, cluster.ID{0xb}

var nodeNames = map[cluster.ID]string{nodeA: "a", nodeB: "b"}

type fakeCluster struct {
	t *testing.T

	mu        sync.Mutex
	index     uint64
	changed   chan struct{} // closed when index grows
	jobs      map[string]*fakeJob
	variables map[string]cluster.Variable
	renewed   map[string]time.Time // by lock ID
	volumes   map[string]*fakeVolume
	images    map[string]bool   // the pushed ones, by qualified name
	registry  map[string]string // digests by name; the image "crash" exits with an error
	starts    map[string]int    // the allocations that were started, by job

	defaultClass string // "" means local
	// onColocate, if set, chooses the node like a current server.
	onColocate  func(api.Colocation) cluster.ID
	oldServers  bool // they have no shared volumes
	nodeLevel   int  // the lowest feature level of a node; 0 means the newest
	unreachable bool // no node reaches a share

	handedOver string // a host name that any project may claim

	imageVolumes []string // of all images in the registry
	anonymous    []api.AnonymousVolume
}

type fakeJob struct {
	versions    []*cluster.Job // newest first
	deployments []cluster.Deployment
	allocs      []*fakeAlloc
	evalPending bool
	evalBlocked bool
}

type fakeAlloc struct {
	api.AllocListStub
	job     *cluster.Job
	secrets []string // the values that it has read
}

func (a *fakeAlloc) group() *cluster.TaskGroup { return a.job.Group(a.TaskGroup) }

func (a *fakeAlloc) isLive() bool { return !a.ClientStatus.Terminal() }

type fakeVolume struct {
	cluster.Volume
	files map[string]string
}

func newFakeCluster(t *testing.T) *fakeCluster {
	return &fakeCluster{t: t, index: 1, changed: make(chan struct{}), jobs: map[string]*fakeJob{},
		variables: map[string]cluster.Variable{}, renewed: map[string]time.Time{}, volumes: map[string]*fakeVolume{},
		images: map[string]bool{}, starts: map[string]int{},
		registry: map[string]string{"app": "sha256:" + project.Digest(nil), "crash": ""}}
}

// clone copies a cluster in which nothing is in progress, for another bubble.
func (c *fakeCluster) clone(t *testing.T) *fakeCluster {
	clone := newFakeCluster(t)
	clone.index, clone.variables = c.index, maps.Clone(c.variables)
	clone.images, clone.starts = maps.Clone(c.images), maps.Clone(c.starts)
	for name, v := range c.volumes {
		clone.volumes[name] = &fakeVolume{v.Volume, maps.Clone(v.files)}
	}
	for id, j := range c.jobs {
		clone.jobs[id] = &fakeJob{versions: slices.Clone(j.versions), deployments: slices.Clone(j.deployments)}
		for _, a := range j.allocs {
			clone.jobs[id].allocs = append(clone.jobs[id].allocs, new(*a))
		}
	}
	return clone
}

// commit makes a change at the next index.
func (c *fakeCluster) commit(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.commitLocked(change)
}

func (c *fakeCluster) commitLocked(change func()) {
	c.index++
	change()
	close(c.changed)
	c.changed = make(chan struct{})
}

func (c *fakeCluster) after(d time.Duration, change func()) {
	time.AfterFunc(d, func() { c.commit(change) })
}

func (c *fakeCluster) newIDLocked() cluster.ID {
	c.index++
	return cluster.ID{byte(c.index >> 8), byte(c.index), 1}
}

func (c *fakeCluster) storeJobLocked(spec *cluster.Job) {
	j, job := cmp.Or(c.jobs[spec.ID], new(fakeJob)), *spec
	job.Version, job.CreateIndex, job.JobModifyIndex, job.Stable = uint64(len(j.versions)), c.index, c.index, false
	if len(j.versions) > 0 {
		if cluster.Diff(j.versions[0], spec, false).Type == cluster.DiffNone {
			return
		}
		job.CreateIndex = j.versions[0].CreateIndex
	}
	j.versions, j.evalPending, c.jobs[job.ID] = slices.Insert(j.versions, 0, &job), true, j
	if !job.Stop && !job.IsBatch() {
		j.deployments = slices.Insert(j.deployments, 0, cluster.Deployment{ID: c.newIDLocked(), JobVersion: job.Version,
			JobCreateIndex: job.CreateIndex, Status: cluster.DeploymentRunning})
	}
	c.after(scheduleTime, func() {
		j.evalPending = false
		c.scheduleLocked(j)
	})
}

// scheduleLocked stops the allocations of older versions, and then places those of the newest.
func (c *fakeCluster) scheduleLocked(j *fakeJob) {
	job := j.versions[0]
	for _, a := range j.allocs {
		if a.isLive() && a.JobVersion != job.Version && a.DesiredStatus == cluster.DesiredRun {
			a.DesiredStatus = cluster.DesiredStop
			c.after(stopTime, func() {
				c.exitLocked(a, cluster.ClientComplete)
				c.scheduleLocked(j)
			})
		}
	}
	if job.Stop || job.IsTemplate() || slices.ContainsFunc(j.allocs, func(a *fakeAlloc) bool { return a.isLive() || a.JobVersion == job.Version }) {
		return
	}
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for index := range g.Count {
			c.placeLocked(j, g, fmt.Sprintf("%s.%s[%d]", job.ID, g.Name, index))
		}
	}
}

func (c *fakeCluster) placeLocked(j *fakeJob, g *cluster.TaskGroup, name string) {
	job, node := j.versions[0], c.feasibleNodeLocked(g)
	if node.IsZero() {
		c.t.Errorf("no node can run %s, want its volumes to be ready on one", name)
	}
	a := &fakeAlloc{job: job}
	a.AllocFields = api.AllocFields{ID: c.newIDLocked(), Name: name, JobID: job.ID, JobVersion: job.Version, TaskGroup: g.Name,
		NodeID: node, NodeName: nodeNames[node], DesiredStatus: cluster.DesiredRun, ClientStatus: cluster.ClientPending, CreateIndex: c.index}
	j.allocs = append(j.allocs, a)
	c.after(startTime, func() { c.startLocked(j, a) })
}

// feasibleNodeLocked returns the first node that meets the group's constraints and has its volumes.
func (c *fakeCluster) feasibleNodeLocked(g *cluster.TaskGroup) cluster.ID {
	nodes := []cluster.ID{nodeA, nodeB}
	if len(g.Affinities) > 0 && g.Affinities[0].RTarget == nodeB.String() {
		slices.Reverse(nodes)
	}
	for _, id := range nodes {
		attributes := map[string]string{"${node.unique.id}": id.String(), "${node.unique.name}": nodeNames[id]}
		feasible := !slices.ContainsFunc(g.Constraints, func(k cluster.Constraint) bool {
			return (attributes[k.LTarget] == k.RTarget) != (k.Operand == "=")
		})
		for _, request := range g.Volumes {
			v := c.volumes[request.SourceFor(0)]
			feasible = feasible && v != nil && v.State == cluster.VolumeReady &&
				(v.Share == nil && v.NodeID == id || v.Share != nil && !c.writtenElsewhereLocked(v, g, id))
		}
		if feasible {
			return id
		}
	}
	return cluster.ID{}
}

var (
	secretReference = regexp.MustCompile(`\$\{secret\.compose\.([^}]+)\}`)
	pushedReference = regexp.MustCompile(`[\w-]+:build-\w+|compose-files[\w/-]*:\w+`)
)

// readInputsLocked fails the test unless the allocation could start now, and returns its secrets.
func (c *fakeCluster) readInputsLocked(a *fakeAlloc) (secrets []string) {
	text := toJSON(c.t, a.group())
	for _, match := range secretReference.FindAllStringSubmatch(text, -1) {
		value, exists := c.variables[project.VariablePath(cmp.Or(a.job.ParentID, a.JobID))].Items[match[1]]
		if secrets = append(secrets, value); !exists {
			c.t.Errorf("%s lacks the secret %s, want it stored while the allocation runs", a.Name, match[1])
		}
	}
	for _, name := range pushedReference.FindAllString(text, -1) {
		if !c.images[cluster.QualifyImageName(name)] {
			c.t.Errorf("%s lacks the image %s, want it stored while the allocation runs", a.Name, name)
		}
	}
	return secrets
}

func (c *fakeCluster) startLocked(j *fakeJob, a *fakeAlloc) {
	a.secrets = c.readInputsLocked(a)
	a.setStatus(cluster.ClientRunning, cluster.TaskRunning)
	c.starts[a.JobID]++
	c.appendToVolumesLocked(a, "rows", "+row")
	switch {
	case a.group().Tasks[0].Config["image"] == "crash", a.job.Meta["fate"] == "crash":
		c.exitLocked(a, cluster.ClientFailed)
		if !a.job.IsBatch() {
			j.deployments[0].Status = cluster.DeploymentFailed
		}
	case strings.HasPrefix(fmt.Sprint(a.group().Tasks[0].Config["image"]), "loop@"):
		a.backOff(5, 16*time.Second)
	case a.job.IsBatch():
		c.after(batchTime, func() { c.exitLocked(a, cluster.ClientComplete) })
	case a.job == j.versions[0] && !slices.ContainsFunc(j.allocs, func(a *fakeAlloc) bool { return a.ClientStatus == cluster.ClientPending }):
		j.deployments[0].Status, a.job.Stable = cluster.DeploymentSuccessful, true
	}
}

// exitLocked ends an allocation. Like many programs, it saves its settings first.
func (c *fakeCluster) exitLocked(a *fakeAlloc, status cluster.ClientStatus) {
	if !a.isLive() {
		return
	}
	if now := c.readInputsLocked(a); !slices.Equal(now, a.secrets) {
		c.t.Errorf("a restart of %s would get the secrets %q, want %q", a.Name, now, a.secrets)
	}
	c.appendToVolumesLocked(a, "settings", "+saved")
	a.setStatus(status, cluster.TaskDead)
}

func (c *fakeCluster) appendToVolumesLocked(a *fakeAlloc, file, text string) {
	for _, request := range a.group().Volumes {
		if !request.ReadOnly {
			c.volumes[request.SourceFor(0)].files[file] += text
		}
	}
}

func (a *fakeAlloc) setStatus(status cluster.ClientStatus, phase cluster.TaskPhase) {
	a.ClientStatus, a.TaskStates = status, map[string]cluster.TaskStateView{}
	for _, task := range a.group().Tasks {
		a.TaskStates[task.Name] = cluster.TaskStateView{State: phase}
	}
}

// storeVariableLocked returns a copy of the stored variable.
func (c *fakeCluster) storeVariableLocked(v cluster.Variable) *cluster.Variable {
	v.ModifyIndex, v.Items = c.index, maps.Clone(v.Items)
	c.variables[v.Path] = v
	return &v
}

// checkVariableLocked requires the variable's lock, or none if it has none, and the index unless it is nil.
func (c *fakeCluster) checkVariableLocked(path string, lock *cluster.VariableLock, index *uint64) error {
	v, none := c.variables[path], new(cluster.VariableLock)
	if cmp.Or(v.Lock, none).ID != cmp.Or(lock, none).ID || index != nil && *index != v.ModifyIndex {
		return &api.VariableConflict{Variable: v}
	}
	return nil
}

func (c *fakeCluster) renewLocked(path string) {
	lock := c.variables[path].Lock
	ttl, _, err := lock.Times()
	if err != nil {
		c.t.Error(err)
	}
	c.renewed[lock.ID] = time.Now()
	time.AfterFunc(ttl, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.variables[path].Lock == lock && time.Since(c.renewed[lock.ID]) >= ttl {
			c.commitLocked(func() { c.unlockLocked(path) })
		}
	})
}

func (c *fakeCluster) unlockLocked(path string) {
	v := c.variables[path]
	v.Lock = nil
	c.storeVariableLocked(v)
}

// describe returns everything that users or later runs can observe, one line for each object. It leaves
// out indexes, IDs, revision numbers, and the parts of the record that only cache local files.
func (c *fakeCluster) describe() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var lines []string
	add := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	for id, j := range c.jobs {
		job := j.versions[0]
		add("job %s: stopped=%t starts=%d groups=%.8s", id, job.Stop, c.starts[id], project.Digest([]byte(toJSON(c.t, job.TaskGroups))))
		for _, a := range j.allocs {
			if a.isLive() {
				add("alloc %s: %s on %s, current=%t secrets=%q", a.Name, a.ClientStatus, a.NodeName, a.job == job, a.secrets)
			}
		}
	}
	for name, v := range c.volumes {
		add("volume %s: %s on %s, %v", name, v.State, nodeNames[v.NodeID], v.files)
	}
	for name := range c.images {
		add("image %s", name)
	}
	for path, v := range c.variables {
		items := maps.Clone(v.Items)
		if items[credentialsItem] != "" { // both depend on IDs and retries
			items = map[string]string{credentialsItem: "hash"}
		}
		if record, err := project.DecodeRecord(items[recordItem]); err == nil {
			for source, p := range record.Paths {
				p.Stamp, p.Hash, p.CopiedFrom = "", "", ""
				record.Paths[source] = p
			}
			for name, copied := range record.Imports {
				copied.Stamp = ""
				record.Imports[name] = copied
			}
			record.Revisions = nil
			slices.Sort(record.Pushed)
			slices.Sort(record.Volumes)
			items[recordItem] = record.Encode()
		}
		add("variable %s: locked=%t %v", path, v.Lock != nil, items)
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func toJSON(t *testing.T, value any) string {
	text, err := json.Marshal(value)
	if err != nil {
		t.Error(err)
	}
	return string(text)
}
