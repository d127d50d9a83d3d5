// This file connects one run to the simulated cluster.

package deploy

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// fakeClient implements Client, Uploader and Builder.
type fakeClient struct {
	*fakeCluster
	dir         string                         // has a directory with the file "source" for each service that is built
	onWrite     func(point string)             // called before and after each write; may be nil
	forbidden   func(write string) bool        // may be nil
	deployOnly  bool                           // the token lacks operator:write
	volumeErr   error                          // of reading a volume
	unreadable  string                         // the path of a variable
	checks      map[string]cluster.CheckStatus // of every allocation
	removed     cluster.ID                     // a node
	paused      []string                       // tasks
	lastRequest string                         // the ID of the latest registration
	offline     atomic.Bool
	reads       atomic.Int64
}

var errNotFound = cluster.Errorf(cluster.CodeNotFound, "not found")

func (c *fakeClient) reach(ctx context.Context) error {
	if c.offline.Load() {
		return cluster.Errorf(cluster.CodeUnavailable, "connection refused")
	}
	return ctx.Err()
}

// write makes a change. If the run ends in the second call of onWrite, the response is lost.
func (c *fakeClient) write(ctx context.Context, name string, change func() error) (err error) {
	if c.forbidden != nil && c.forbidden(name) {
		return cluster.Errorf(cluster.CodeForbidden, "permission denied")
	}
	pass := func(point string) error {
		if c.onWrite != nil {
			c.onWrite(point + name)
		}
		return c.reach(ctx)
	}
	if err := pass("before "); err != nil {
		return err
	}
	c.commit(func() { err = change() })
	return cmp.Or(pass("after "), err)
}

// read serves a query, which blocks until anything in the cluster is newer than its index.
func read[T any](ctx context.Context, c *fakeClient, q api.Query, get func() (T, error)) (value T, _ api.Meta, err error) {
	c.reads.Add(1)
	c.mu.Lock()
	index, changed := c.index, c.changed
	c.mu.Unlock()
	if q.Index >= index && c.reach(ctx) == nil {
		select {
		case <-changed:
		case <-ctx.Done():
		case <-time.After(cmp.Or(q.Wait, api.MaxWait)):
		}
	}
	if err := c.reach(ctx); err != nil {
		return value, api.Meta{}, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	value, err = get()
	return value, api.Meta{Index: c.index}, err
}

func readJob[T any](ctx context.Context, c *fakeClient, id string, q api.Query, get func(*fakeJob) T) (T, api.Meta, error) {
	return read(ctx, c, q, func() (value T, _ error) {
		if c.jobs[id] == nil {
			return value, errNotFound
		}
		return get(c.jobs[id]), nil
	})
}

func withoutMeta[T any](value T, _ api.Meta, err error) (T, error) { return value, err }

func (c *fakeClient) Jobs(ctx context.Context, q api.Query) ([]api.JobListStub, api.Meta, error) {
	return read(ctx, c, q, func() (all []api.JobListStub, _ error) {
		for id, j := range c.jobs {
			job := j.versions[0]
			stub := api.JobListStub{ID: id, Stop: job.Stop, Meta: job.Meta, JobModifyIndex: job.JobModifyIndex,
				ParentID: job.ParentID, Periodic: job.IsPeriodic(), CreateIndex: job.CreateIndex}
			if job.IsBatch() && slices.ContainsFunc(j.allocs, func(a *fakeAlloc) bool { return a.job == job }) && !slices.ContainsFunc(j.allocs, (*fakeAlloc).isLive) {
				stub.Status = cluster.JobStatusDead
			}
			all = append(all, stub)
		}
		return all, nil
	})
}

func (c *fakeClient) Job(ctx context.Context, id string, q api.Query) (*cluster.Job, api.Meta, error) {
	return readJob(ctx, c, id, q, func(j *fakeJob) *cluster.Job { return new(*j.versions[0]) })
}

func (c *fakeClient) JobVersions(ctx context.Context, id string, q api.Query) ([]*cluster.Job, api.Meta, error) {
	return readJob(ctx, c, id, q, func(j *fakeJob) (all []*cluster.Job) {
		for _, job := range j.versions {
			all = append(all, new(*job))
		}
		return all
	})
}

func (c *fakeClient) JobSubmission(context.Context, string, uint64, api.Query) (*api.JobSubmission, api.Meta, error) {
	return nil, api.Meta{}, errNotFound
}

func (c *fakeClient) JobAllocations(ctx context.Context, id string, _ bool, q api.Query) ([]api.AllocListStub, api.Meta, error) {
	return readJob(ctx, c, id, q, func(j *fakeJob) (all []api.AllocListStub) {
		for _, a := range j.allocs {
			all = append(all, a.AllocListStub)
		}
		return all
	})
}

func (c *fakeClient) JobEvaluations(ctx context.Context, id string, q api.Query) ([]*cluster.Evaluation, api.Meta, error) {
	return readJob(ctx, c, id, q, func(j *fakeJob) []*cluster.Evaluation {
		if j.evalPending {
			return []*cluster.Evaluation{{Status: cluster.EvalPending}}
		}
		if j.evalBlocked {
			return []*cluster.Evaluation{{Status: cluster.EvalBlocked}}
		}
		return nil
	})
}

func (c *fakeClient) JobDeployments(ctx context.Context, id string, q api.Query) ([]*cluster.Deployment, api.Meta, error) {
	return readJob(ctx, c, id, q, func(j *fakeJob) (all []*cluster.Deployment) {
		for _, d := range j.deployments {
			all = append(all, &d)
		}
		return all
	})
}

func (c *fakeClient) JobDeployment(ctx context.Context, id string, q api.Query) (*cluster.Deployment, api.Meta, error) {
	all, meta, err := c.JobDeployments(ctx, id, q)
	return cmp.Or(all...), meta, err
}

func (c *fakeClient) PlanJob(ctx context.Context, job *cluster.Job, _ bool) (*api.JobPlanResponse, error) {
	return withoutMeta(read(ctx, c, api.Query{}, func() (*api.JobPlanResponse, error) {
		old := cmp.Or(cmp.Or(c.jobs[job.ID], new(fakeJob)).versions...)
		plan := &api.JobPlanResponse{Diff: cluster.Diff(old, job, true), FailedTGAllocs: map[string]cluster.AllocMetric{}}
		plan.Annotations.DesiredTGUpdates = map[string]cluster.DesiredUpdates{}
		for i := range job.TaskGroups {
			g := &job.TaskGroups[i]
			if node := c.feasibleNodeLocked(g); node.IsZero() {
				plan.FailedTGAllocs[g.Name] = cluster.AllocMetric{}
			} else if plan.Diff.Type != cluster.DiffNone {
				plan.Placements = append(plan.Placements, api.PlanPlacement{TaskGroup: g.Name, NodeID: node, NodeName: nodeNames[node]})
				plan.Annotations.DesiredTGUpdates[g.Name] = cluster.DesiredUpdates{DestructiveUpdate: 1}
			}
		}
		return plan, nil
	}))
}

// CheckRoutes refuses all routes but those for the host name that was handed over.
func (c *fakeClient) CheckRoutes(ctx context.Context, routes []api.DeclaredRoute, q api.Query) ([]api.RefusedRoute, error) {
	return withoutMeta(read(ctx, c, q, func() (refused []api.RefusedRoute, _ error) {
		for _, r := range routes {
			if !slices.Contains(project.ServiceRoutes{Tags: r.Tags}.Hosts(), c.handedOver) {
				refused = append(refused, api.RefusedRoute{Source: r.Source})
			}
		}
		return refused, nil
	}))
}

// ColocateJobsOnPair responds like a server of release 0.3.0, unless volumes are replicated by default.
func (c *fakeClient) ColocateJobsOnPair(_ context.Context, _ []*cluster.Job, colocation api.Colocation) (node, secondary cluster.ID, err error) {
	if c.onColocate != nil {
		return c.onColocate(colocation), secondary, nil
	}
	if c.defaultClass == cluster.ClassReplicated && colocation.ReplicatedBytes > 0 {
		return nodeA, nodeB, nil
	}
	return node, secondary, errors.ErrUnsupported
}

func (c *fakeClient) RegisterJob(ctx context.Context, job *cluster.Job, o api.RegisterOptions) (*api.JobRegisterResponse, error) {
	return nil, c.write(ctx, "register "+job.ID, func() error {
		var index uint64
		if j := c.jobs[job.ID]; j != nil {
			index = j.versions[0].JobModifyIndex
		}
		if o.RequestID != "" && o.RequestID == c.lastRequest {
			return nil
		}
		if o.CheckIndex != nil && *o.CheckIndex != index {
			return cluster.ErrorJobModified.Errorf(cluster.CodeConflict, "the job has index %d", index)
		}
		c.lastRequest = o.RequestID
		c.storeJobLocked(job)
		return nil
	})
}

func (c *fakeClient) DeregisterJob(ctx context.Context, id string, purge bool, _ api.Query) (*api.JobDeregisterResponse, error) {
	return nil, c.write(ctx, map[bool]string{false: "stop ", true: "purge "}[purge]+id, func() error {
		if c.jobs[id] == nil {
			return errNotFound
		}
		job := *c.jobs[id].versions[0]
		job.Stop = true
		if c.storeJobLocked(&job); purge {
			delete(c.jobs, id)
		}
		return nil
	})
}

func (c *fakeCluster) findAllocLocked(id cluster.ID) *fakeAlloc {
	for _, j := range c.jobs {
		if i := slices.IndexFunc(j.allocs, func(a *fakeAlloc) bool { return a.ID == id }); i >= 0 {
			return j.allocs[i]
		}
	}
	return nil
}

func (c *fakeClient) StopAllocation(ctx context.Context, id cluster.ID, _ api.Query) (*api.AllocStopResponse, error) {
	return nil, c.write(ctx, "stop allocation", func() error {
		a := c.findAllocLocked(id)
		a.DesiredStatus = cluster.DesiredStop
		c.exitLocked(a, cluster.ClientComplete)
		c.placeLocked(c.jobs[a.JobID], a.group(), a.Name)
		return nil
	})
}

func (c *fakeClient) Restart(ctx context.Context, _ api.Restart, a api.AllocListStub) error {
	return c.write(ctx, "restart "+a.Name, func() error {
		if c.findAllocLocked(a.ID).DesiredStatus != cluster.DesiredRun {
			return cluster.Errorf(cluster.CodeRejected, "the allocation is stopping")
		}
		c.startLocked(c.jobs[a.JobID], c.findAllocLocked(a.ID))
		return nil
	})
}

func (c *fakeClient) SignalAllocation(ctx context.Context, id cluster.ID, _ cluster.AllocSignalRequest, _ api.Query) error {
	return c.write(ctx, "signal", func() error {
		if a := c.findAllocLocked(id); a != nil {
			c.exitLocked(a, cluster.ClientComplete)
			c.scheduleLocked(c.jobs[a.JobID])
		}
		return nil
	})
}

func (c *fakeClient) Allocation(ctx context.Context, id cluster.ID, q api.Query) (*cluster.Allocation, api.Meta, error) {
	return read(ctx, c, q, func() (*cluster.Allocation, error) {
		a := c.findAllocLocked(id)
		return &cluster.Allocation{ID: id, Job: a.job, TaskGroup: a.TaskGroup, DesiredStatus: a.DesiredStatus}, nil
	})
}

func (c *fakeClient) AllocationChecks(ctx context.Context, _ cluster.ID, _ api.Query) (map[string]cluster.CheckStatus, error) {
	return c.checks, c.reach(ctx)
}

func (c *fakeClient) FrozenTasks(ctx context.Context, _ cluster.ID, _ api.Query) ([]string, error) {
	return c.paused, c.reach(ctx)
}

// AgentSelf describes the agent of node b.
func (c *fakeClient) AgentSelf(ctx context.Context) (*api.Agent, error) {
	return &api.Agent{Stats: map[string]map[string]string{"client": {"node_id": nodeB.String()}}}, c.reach(ctx)
}

func (c *fakeClient) Nodes(ctx context.Context, _ api.Query) ([]api.NodeListStub, api.Meta, error) {
	drivers := map[string]cluster.DriverState{"docker": {Healthy: true}}
	return []api.NodeListStub{{ID: nodeA, Status: cluster.NodeStatusReady, Drivers: drivers}}, api.Meta{}, c.reach(ctx)
}

func (c *fakeClient) Node(ctx context.Context, id cluster.ID, _ api.Query) (*cluster.Node, api.Meta, error) {
	if id == c.removed {
		return nil, api.Meta{}, errNotFound
	}
	return &cluster.Node{ID: id, Name: nodeNames[id], Status: cluster.NodeStatusReady}, api.Meta{}, c.reach(ctx)
}

// Variable blocks until the variable itself changes.
func (c *fakeClient) Variable(ctx context.Context, path string, q api.Query) (*cluster.Variable, api.Meta, error) {
	if path == c.unreadable {
		return nil, api.Meta{}, errDenied
	}
	for known := q.Index; ; {
		v, meta, err := read(ctx, c, q, func() (*cluster.Variable, error) {
			if v, exists := c.variables[path]; exists {
				return &v, nil
			}
			return nil, errNotFound
		})
		if q.Index = meta.Index; err != nil || v.ModifyIndex > known {
			return v, meta, err
		}
	}
}

func (c *fakeClient) PutVariable(ctx context.Context, v *cluster.Variable, check *uint64) (stored *cluster.Variable, err error) {
	err = c.write(ctx, "put "+v.Path, func() error {
		err := c.checkVariableLocked(v.Path, v.Lock, check)
		if err == nil {
			stored = c.storeVariableLocked(*v)
		}
		return err
	})
	return stored, err
}

func (c *fakeClient) DeleteVariable(ctx context.Context, _, path string, check *uint64) error {
	return c.write(ctx, "destroy "+path, func() error {
		err := c.checkVariableLocked(path, nil, check)
		if err == nil {
			delete(c.variables, path)
		}
		return err
	})
}

func (c *fakeClient) LockVariable(ctx context.Context, v *cluster.Variable) (stored *cluster.Variable, err error) {
	err = c.write(ctx, "lock "+v.Path, func() error {
		err := c.checkVariableLocked(v.Path, nil, nil)
		if err == nil {
			lock := &cluster.VariableLock{ID: fmt.Sprint(c.index), TTL: v.Lock.TTL, LockDelay: v.Lock.LockDelay}
			stored = c.storeVariableLocked(cluster.Variable{Namespace: v.Namespace, Path: v.Path, Items: c.variables[v.Path].Items, Lock: lock})
			c.renewLocked(v.Path)
		}
		return err
	})
	return stored, err
}

func (c *fakeClient) RenewVariableLock(ctx context.Context, v *cluster.Variable) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	err := cmp.Or(c.reach(ctx), c.checkVariableLocked(v.Path, v.Lock, nil))
	if err == nil {
		c.renewLocked(v.Path)
	}
	return err
}

func (c *fakeClient) UnlockVariable(ctx context.Context, v *cluster.Variable) error {
	return c.write(ctx, "unlock "+v.Path, func() error {
		err := c.checkVariableLocked(v.Path, v.Lock, nil)
		if err == nil {
			c.unlockLocked(v.Path)
		}
		return err
	})
}

func (c *fakeClient) Volumes(ctx context.Context, q api.Query) ([]api.VolumeStub, api.Meta, error) {
	return read(ctx, c, q, func() (all []api.VolumeStub, _ error) {
		for _, v := range c.volumes {
			all = append(all, api.VolumeStub{ID: v.ID, Name: v.Name, NodeID: v.NodeID, State: v.State, BackupPolicy: v.BackupPolicy,
				ReplicationSpec: v.ReplicationSpec, Replication: v.Replication, RequestedCapacityMinBytes: v.RequestedCapacityMinBytes,
				CapacityBytes: v.CapacityBytes, Class: v.Class, Share: v.Share, Sharing: v.Sharing, Failover: v.Failover,
				AccessMode: v.WidestAccessMode(), NodeLost: c.unreachable})
		}
		return all, nil
	})
}

func (c *fakeClient) Volume(ctx context.Context, id cluster.ID, q api.Query) (*api.VolumeView, api.Meta, error) {
	return read(ctx, c, q, func() (*api.VolumeView, error) {
		if c.volumeErr != nil {
			return nil, c.volumeErr
		}
		for _, v := range c.volumes {
			if v.ID == id {
				return &api.VolumeView{Volume: new(v.Volume), Allocations: c.usersLocked(v.Name)}, nil
			}
		}
		return nil, errNotFound
	})
}

func (c *fakeClient) CreateVolume(ctx context.Context, v *cluster.Volume) (*api.VolumeResponse, error) {
	return c.provision(ctx, v, nil)
}

func (c *fakeClient) RegisterVolume(ctx context.Context, v *cluster.Volume) (*api.VolumeResponse, error) {
	if c.deployOnly {
		return nil, cluster.Errorf(cluster.CodeForbidden, "permission denied")
	}
	return c.provision(ctx, v, nil)
}

// provision takes two writes, as on a server: the volume is pending until its node has responded.
func (c *fakeClient) provision(ctx context.Context, v *cluster.Volume, credentials *api.ShareCredentials) (resp *api.VolumeResponse, err error) {
	err = c.write(ctx, "place volume "+v.Name, func() error {
		if c.volumes[v.Name] == nil {
			pending := cluster.Volume{ID: c.newIDLocked(), Name: v.Name, NodeID: v.NodeID, HostPath: v.HostPath, State: cluster.VolumePending}
			if project.IsSharedClass(v.Class) || v.Share != nil {
				pending.NodeID, pending.Class, pending.Share, pending.Sharing = nodeB, v.Class, cmp.Or(v.Share, nas), new(cluster.Sharing)
			}
			c.volumes[v.Name] = &fakeVolume{pending, map[string]string{}}
		}
		return nil
	})
	if err == nil {
		err = c.write(ctx, "create volume "+v.Name, func() error {
			c.volumes[v.Name].State = cluster.VolumeReady
			c.volumes[v.Name].replicate(v)
			c.configureSharedLocked(v, credentials)
			resp = &api.VolumeResponse{Volume: new(c.volumes[v.Name].Volume)}
			return nil
		})
	}
	return resp, err
}

func (c *fakeClient) DeleteVolume(ctx context.Context, id cluster.ID, _ bool) error {
	return c.write(ctx, "delete volume", func() error {
		maps.DeleteFunc(c.volumes, func(_ string, v *fakeVolume) bool { return v.ID == id })
		return nil
	})
}

func (c *fakeClient) CopyToVolume(ctx context.Context, target *cluster.Volume, files []filetree.Source,
	fence UploadFence) error {
	if c.onWrite != nil {
		c.onWrite("after upload to " + target.Name)
	}
	if err := fence.Renew(); err != nil {
		return err
	}
	return c.write(ctx, "copy to "+target.Name, func() error {
		if lock := fence.Lock; lock.Path != "" && c.variables[lock.Path].ModifyIndex != lock.Index {
			return cluster.Errorf(cluster.CodeRejected, "the lock has expired")
		}
		v := c.volumes[target.Name]
		if v == nil || v.ID != target.ID || v.State != cluster.VolumeReady {
			return errNotFound
		}
		var packed bytes.Buffer
		if err := filetree.Write(&packed, files, filetree.Options{}); err != nil {
			return err
		}
		archive := tar.NewReader(&packed)
		for header, err := archive.Next(); err == nil; header, err = archive.Next() {
			if content, _ := io.ReadAll(archive); header.Typeflag == tar.TypeReg {
				v.files[header.Name] = string(content)
			}
		}
		return nil
	})
}

func (c *fakeClient) FillVolume(ctx context.Context, target *cluster.Volume, source filetree.Source, fence UploadFence) error {
	return c.CopyToVolume(ctx, target, []filetree.Source{source}, fence)
}

func (c *fakeClient) PatchVolume(ctx context.Context, target *cluster.Volume, source filetree.Source, p filetree.Patch,
	fence UploadFence) error {
	return c.CopyToVolume(ctx, target, source.Subs(p.Copy), UploadFence{Lock: fence.Lock, Renew: func() error {
		err := fence.Renew()
		for _, name := range p.Remove {
			c.commit(func() { delete(c.volumes[target.Name].files, string(name)) })
		}
		return err
	}})
}

// ListVolume always includes the digests. All files are in the top directory.
func (c *fakeClient) ListVolume(ctx context.Context, target *cluster.Volume, _ []filetree.Name) ([]filetree.File, error) {
	return withoutMeta(read(ctx, c, api.Query{}, func() (all []filetree.File, _ error) {
		if c.oldServers {
			return nil, errors.ErrUnsupported
		}
		for name, content := range c.volumes[target.Name].files {
			f := filetree.File{Name: filetree.Name(name), Type: tar.TypeReg, Size: int64(len(content))}
			f.Digest, _ = filetree.Digest(f, strings.NewReader(content))
			all = append(all, f)
		}
		return all, nil
	}))
}

func (c *fakeClient) ImageList(ctx context.Context, q api.Query) ([]api.ImageListStub, api.Meta, error) {
	return read(ctx, c, q, func() (all []api.ImageListStub, _ error) {
		for name := range c.images {
			all = append(all, api.ImageListStub{PushedImage: cluster.PushedImage{Name: name, Holders: make([]cluster.ImageHolder, 1)}})
		}
		return all, nil
	})
}

func (c *fakeClient) ResolveImageWith(ctx context.Context, _ cluster.ID, _, name string, _ *api.RegistryCredentials) (*api.ResolvedImage, error) {
	return withoutMeta(read(ctx, c, api.Query{}, func() (*api.ResolvedImage, error) {
		if c.images[cluster.QualifyImageName(name)] {
			return &api.ResolvedImage{Pushed: true, Digest: name}, nil
		}
		if name == "unreachable" {
			return nil, cluster.Errorf(cluster.CodeUnavailable, "the registry does not respond")
		}
		if digest, exists := c.registry[name]; exists {
			return &api.ResolvedImage{Digest: digest, Volumes: c.imageVolumes}, nil
		}
		return nil, errNotFound
	}))
}

func (c *fakeClient) DeleteImage(ctx context.Context, _, name string, _ bool) error {
	return c.write(ctx, "delete image", func() error {
		if !c.images[name] {
			return errNotFound
		}
		delete(c.images, name)
		return nil
	})
}

func (c *fakeClient) PushFiles(ctx context.Context, image string, _ []filetree.Source) error {
	return c.write(ctx, "push image", func() error {
		c.images[cluster.QualifyImageName(image)] = true
		return nil
	})
}

func (c *fakeClient) Build(ctx context.Context, service string, _ cluster.ID) (map[string]string, error) {
	name := project.JobID(projectName, service)
	source, err := os.ReadFile(filepath.Join(c.dir, service, "source"))
	reference := name + ":build-" + string(source)
	if err == nil {
		err = c.PushFiles(ctx, reference, nil)
	}
	if err != nil {
		return nil, err
	}
	return map[string]string{name: reference}, nil
}

func (c *fakeClient) BackupSettings(context.Context, api.Query) (api.BackupSettings, error) {
	return api.BackupSettings{Destinations: []string{"offsite"}}, nil
}

func (c *fakeClient) SetVolumePolicy(ctx context.Context, id cluster.ID, p *cluster.BackupPolicy) ([]string, error) {
	return nil, c.write(ctx, "set backup policy", func() error {
		for _, v := range c.volumes {
			if v.ID == id {
				v.BackupPolicy = p
			}
		}
		return nil
	})
}
