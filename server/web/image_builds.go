// This file implements the routes of image builds, which run as batch jobs.

package web

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/build/buildjob"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/diagnosis"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) imageBuildEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.ImageBuildCreate: {write: h.createImageBuild, audit: "build image", run: aboutImage},
		api.ImageBuildRead:   {read: readImageBuild, run: aboutImage},
		api.ImageBuildDelete: {write: h.deleteImageBuild, audit: "remove build of image", run: aboutImage},
		api.ImageBuildAttach: {node: h.nodeOfImageBuild, run: aboutImage},
	}
}

// buildError names the request's image in err, and keeps its code.
func buildError(r *request, err error) error {
	return cluster.Errorf(cluster.CodeOf(err), "build image %.400q: %w", (&cluster.PushedImage{Name: r.arg}).ShortName(), err)
}

// checkBuildScope validates the namespace and the image name of a request.
func checkBuildScope(r *request) error {
	switch {
	case r.namespace == cluster.AllNamespaces:
		return buildError(r, cluster.Errorf(cluster.CodeInvalid, "specify a single namespace"))
	case cluster.CheckImageName(r.arg) != nil:
		return buildError(r, cluster.Errorf(cluster.CodeInvalid, "the name is not valid or not fully qualified: use a lowercase name such as docker.io/library/app:1"))
	}
	return nil
}

// createImageBuild registers a build job. Its ID follows from the request ID, so a retry returns the
// job of the first attempt.
func (h *apiHandler) createImageBuild(r *request) (writeResult, error) {
	var req api.ImageBuildRequest
	if err := cmp.Or(checkBuildScope(r), r.decode("build", &req)); err != nil {
		return writeResult{}, err
	}
	if r.run != nil && req.NetworkMode == buildjob.NetworkHost {
		if err := r.run.Require(api.OptInHostNamespaces, "the build of image %.200q uses the host's network", r.arg); err != nil {
			return writeResult{}, err
		}
	}
	random := sha256.Sum256([]byte(cmp.Or(r.requestID(), rand.Text())))
	id := buildjob.JobID(r.arg, [4]byte(random[:]))
	if result, done := h.cachedResult(r); done && result.Err == nil {
		build := imageBuildStatus(h.Core.Snapshot(), r.namespace, id)
		build.MemoryMaxMB = req.MemoryMaxMB
		return writeResult{build, result.Index}, nil
	}
	sn := h.Core.Snapshot()
	job, err := h.newBuildJob(r, sn, id, buildjob.Request(req))
	if err != nil {
		return writeResult{}, buildError(r, err)
	}
	now := time.Now()
	eval := job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobRegister, now)
	// The enforced index 0 keeps an existing job from being replaced.
	result, err := h.Core.Apply(r.Context(), &state.RegisterJob{At: now.UnixNano(), RequestID: r.requestID(), Job: job, Eval: &eval, EnforceIndex: true})
	if cluster.CodeOf(err) == cluster.CodeRejected {
		err = buildError(r, admissionError(sn, job, err))
	}
	return writeResult{api.ImageBuild{JobID: id, Architecture: buildjob.Architecture(job), MemoryMaxMB: req.MemoryMaxMB}, result.Index}, err
}

// newBuildJob returns the job for a request, after the admission checks that precede the commit.
func (h *apiHandler) newBuildJob(r *request, sn *state.Snapshot, id string, req buildjob.Request) (*cluster.Job, error) {
	ns := sn.Namespace(r.namespace)
	if ns == nil {
		return nil, unknownNamespace(r.namespace)
	}
	memoryLeft, err := quotaMemoryLeft(sn, ns)
	if err := cmp.Or(req.Check(), buildjob.AllowsBuilds(ns), err); err != nil {
		return nil, err
	}
	spec := buildjob.Spec{Request: req, ID: id, Image: r.arg, Namespace: ns, MemoryLeftMB: memoryLeft}
	spec.NodePool = cmp.Or(req.NodePool, ns.DefaultPool())
	if err := ns.Allows(&cluster.Job{ID: id, NodePool: spec.NodePool}); err != nil { // before its nodes are described
		return nil, err
	}
	nodes := slices.Collect(sn.Nodes())
	spec.Architecture, spec.PreferredNode, err = buildjob.Placement{Image: r.arg, Architecture: req.Architecture, NodePool: spec.NodePool, MemoryLimit: spec.HasMemoryLimit(),
		Nodes: nodes, Ranked: scheduler.ImageCandidates(&cluster.PushedImage{Namespace: ns.Name, Name: r.arg}, nodes),
		Images: slices.Collect(sn.Images(ns.Name)), ShowNodes: r.authorizer.May(api.ReadNode, acl.Resource{})}.Choose()
	if err != nil {
		return nil, &statusError{api.StatusNoBuildNode, err}
	}
	job, err := spec.Job()
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(admitJob(job), buildjob.Admit(ns, job, memoryLeft >= 0)); err != nil {
		return nil, err
	}
	_, err = h.admitTasks(sn, job)
	return job, err
}

// quotaMemoryLeft returns the memory in MB that a namespace's quota has left, or -1 without a limit.
func quotaMemoryLeft(sn *state.Snapshot, ns *cluster.Namespace) (int, error) {
	if ns.Quota == "" {
		return -1, nil
	}
	quota, err := sn.Quota(ns.Quota)
	for _, a := range sn.ClaimedBy(ns.Quota).Against(quota) {
		if a.Name == "memory" && a.Limit >= 0 {
			return max(a.Limit-a.Used, 0), err
		}
	}
	return -1, err
}

// requestedBuildJob returns the job that ?job names, or nil if there is none. The caller is only
// authorized for the image, so any other job counts as missing.
func requestedBuildJob(r *request, sn *state.Snapshot) (*cluster.Job, error) {
	if err := checkBuildScope(r); err != nil {
		return nil, err
	}
	id := r.query.Get("job")
	if !buildjob.IsJobID(id, r.arg) {
		return nil, buildError(r, cluster.Errorf(cluster.CodeInvalid, "%.128q is not the ID of one of its build jobs: set the parameter job to the JobID of the build", id))
	}
	if job := sn.Job(r.namespace, id); job != nil && buildjob.Builds(job, r.arg) {
		return job, nil
	}
	return nil, nil
}

const buildJobGone = "the build job was deleted"

func readImageBuild(r *request, sn *state.Snapshot) (readResult, error) {
	job, err := requestedBuildJob(r, sn)
	if err != nil {
		return readResult{}, err
	}
	id := r.query.Get("job")
	keys := []state.Key{state.JobKey(r.namespace, id), state.JobAllocsKey(r.namespace, id), state.JobEvalsKey(r.namespace, id), state.TableKey(state.Nodes)}
	return readResult{keys, func(api.Meta) (any, error) {
		if job == nil {
			return api.ImageBuild{JobID: id, Ended: buildJobGone}, nil
		}
		return imageBuildStatus(sn, r.namespace, id), nil
	}}, nil
}

// imageBuildStatus describes a build by its first allocation. A replacement, which follows a
// preemption or the deadline of a drain, cannot continue the build.
func imageBuildStatus(sn *state.Snapshot, namespace, id string) api.ImageBuild {
	job := sn.Job(namespace, id)
	if job == nil {
		return api.ImageBuild{JobID: id, Ended: buildJobGone}
	}
	build := api.ImageBuild{JobID: id, Architecture: buildjob.Architecture(job)}
	var first *cluster.Allocation
	for a := range sn.AllocsByJob(namespace, id) {
		if a.Job.CreateIndex == job.CreateIndex && (first == nil || a.CreateIndex < first.CreateIndex) {
			first = a
		}
	}
	if first != nil {
		build.AllocID, build.NodeID, build.NodeName = first.ID, first.NodeID, first.NodeName
		build.Ended = buildjob.Ended(first, sn.Node(first.NodeID))
	}
	if job.Stop {
		build.Ended = "the build job was stopped"
	} else if first == nil {
		build.Pending = buildjob.Pending(diagnosis.Collect(sn, job, slices.Collect(sn.Nodes()), time.Now()).Diagnose())
	}
	return build
}

// deleteImageBuild purges a build job.
func (h *apiHandler) deleteImageBuild(r *request) (writeResult, error) {
	job, err := requestedBuildJob(r, h.Core.Snapshot())
	if err != nil || job == nil {
		return writeResult{}, err
	}
	now := time.Now()
	eval := job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobDeregister, now)
	result, err := h.Core.Apply(r.Context(), &state.DeregisterJob{At: now.UnixNano(), RequestID: r.requestID(), Namespace: job.Namespace, ID: job.ID, Purge: true, Eval: &eval})
	return writeResult{index: result.Index}, err
}

// nodeOfImageBuild returns the node of the allocation ?alloc. A build does nothing until a caller
// attaches, so the namespace's rules are checked here too, for jobs that were submitted by hand.
func (h *apiHandler) nodeOfImageBuild(r *request) (cluster.ID, error) {
	sn := h.Core.Snapshot()
	job, err := requestedBuildJob(r, sn)
	if err != nil {
		return cluster.ID{}, err
	}
	id, _ := cluster.ParseID(strings.ToLower(r.query.Get("alloc")))
	a, ns := sn.Alloc(id), sn.Namespace(r.namespace)
	if job == nil || a == nil || ns == nil || a.Namespace() != job.Namespace || a.Job.ID != job.ID || !buildjob.Builds(a.Job, r.arg) {
		return cluster.ID{}, buildError(r, cluster.Errorf(cluster.CodeNotFound, "build job %q does not exist, or has no allocation %.40q", r.query.Get("job"), r.query.Get("alloc")))
	}
	memoryLeft, err := quotaMemoryLeft(sn, ns)
	if err := cmp.Or(err, buildjob.Admit(ns, a.Job, memoryLeft >= 0)); err != nil {
		return cluster.ID{}, buildError(r, err)
	}
	if ended := buildjob.Ended(a, sn.Node(a.NodeID)); ended != "" {
		return cluster.ID{}, buildError(r, cluster.Errorf(cluster.CodeRejected, "%s", ended))
	}
	return a.NodeID, nil
}
