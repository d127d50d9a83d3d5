// This file runs a build: it creates the job, attaches to its task, registers the image, and deletes
// the job.

package imagebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/build/buildsession"
	"github.com/cluster/cluster/internal/build/dockerfile"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// Runner runs builds in a namespace.
type Runner struct {
	Client    *api.Client
	Namespace string
	Progress  *Progress
	// CacheDir keeps the digests of context files between builds. "" disables that.
	CacheDir string
}

// Result is a finished build.
type Result struct {
	Image        cluster.PushedImage // under its first name
	NodeName     string
	Sent         int64    // bytes of the contexts
	OutdatedJobs []string // jobs that keep running the previous image of a name
	RemovedTags  []string // the unused tags that have made room for the new ones
}

const (
	// placementTimeout limits the wait for a node with free capacity.
	placementTimeout = 5 * time.Minute
	// jobRequestTimeout limits the requests that create and delete the job, which Ctrl-C must not cancel.
	jobRequestTimeout = 20 * time.Second
	// resultTimeout is how long the node may take to report why a build has ended.
	resultTimeout = 3 * time.Second
)

// Run builds an image of the repository that name, a fully qualified image name, belongs to. It then
// stores the image under the fully qualified names that tags returns. The job is gone when it returns.
func (r *Runner) Run(ctx context.Context, s *Spec, name string, tags func(*cluster.PushedImage) []string) (*Result, error) {
	if err := s.loadProxies(image.DockerConfigPath()); err != nil {
		r.Progress.warn(fmt.Sprintf("cannot read your proxy settings, so the build runs without them: %v", err))
	}
	// Report mistakes before a job exists. They may depend on the architecture, if that is still open.
	if _, err := s.outline(cmp.Or(s.Job.Architecture, runtime.GOARCH), false); err != nil {
		if _, other := s.outline(otherArchitecture(), false); s.Job.Architecture != "" || other != nil {
			return nil, r.Progress.explain(s, err)
		}
	}
	contexts, err := s.openContexts(r.CacheDir)
	if err != nil {
		return nil, err
	}
	defer contexts.close()
	createCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), jobRequestTimeout)
	defer cancel()
	job, err := r.Client.CreateImageBuild(createCtx, r.Namespace, name, s.Job)
	if err != nil {
		return nil, err
	}
	defer r.deleteJob(ctx, name, job.JobID)
	defer r.Progress.finish()
	if job.MemoryMaxMB != s.Job.MemoryMaxMB {
		return nil, errors.New("the servers run a version without -memory-max: upgrade them with `cluster upgrade`, or use -memory")
	}
	if plan, err := s.outline(job.Architecture, false); err == nil {
		s.loadCredentials(ctx, plan.Images, r.Progress.warn)
		for _, stage := range s.NoCacheStages {
			if !slices.ContainsFunc(plan.Stages, func(planned *dockerfile.Stage) bool { return planned.Name == stage }) {
				r.Progress.warn(fmt.Sprintf("-no-cache-filter %s has no effect: the build has no such stage", stage))
			}
		}
	}
	if job, err = r.awaitNode(ctx, name, job.JobID, min(cmp.Or(s.Job.Timeout, placementTimeout), placementTimeout)); err != nil {
		return nil, err
	}
	r.Progress.begin(job)
	built, err := r.attach(ctx, name, job, &buildsession.Client{Request: s.Request, Contexts: contexts.trees, OnEvent: r.Progress.event, OnUpload: r.Progress.upload})
	if err != nil {
		return nil, r.Progress.explain(s, err)
	}
	result := &Result{NodeName: job.NodeName, Sent: r.Progress.totalSent}
	return result, r.register(ctx, result, *built, job, tags(built))
}

func otherArchitecture() string {
	if runtime.GOARCH == "amd64" {
		return "arm64"
	}
	return "amd64"
}

func (r *Runner) deleteJob(ctx context.Context, name, jobID string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), jobRequestTimeout)
	defer cancel()
	err := r.Client.DeleteImageBuild(ctx, r.Namespace, name, jobID)
	for cluster.CodeOf(err) == cluster.CodeUnavailable && ctx.Err() == nil { // the agent may be restarting
		timeutil.Sleep(ctx, time.Second)
		err = r.Client.DeleteImageBuild(ctx, r.Namespace, name, jobID)
	}
	if err != nil {
		r.Progress.warn(fmt.Sprintf("cannot delete build job %q, so it stays until garbage collection: %v", jobID, err))
	}
}

// watch passes each status of a build to done, until that returns true. It outlasts leader elections.
func (r *Runner) watch(ctx context.Context, name, jobID string, done func(*api.ImageBuild) bool) (*api.ImageBuild, error) {
	for index := uint64(0); ; {
		job, meta, err := r.Client.ImageBuild(ctx, name, jobID, api.Query{Namespace: r.Namespace, Index: index})
		switch {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case cluster.CodeOf(err) == cluster.CodeUnavailable:
			timeutil.Sleep(ctx, time.Second)
		case err != nil:
			return nil, err
		case done(job):
			return job, nil
		default:
			index = meta.Index
		}
	}
}

func (r *Runner) awaitNode(ctx context.Context, name, jobID string, timeout time.Duration) (*api.ImageBuild, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	reason := ""
	job, err := r.watch(ctx, name, jobID, func(job *api.ImageBuild) bool {
		if job.Pending != "" && job.Pending != reason {
			reason = job.Pending
			r.Progress.warn(fmt.Sprintf("the build waits for a node, for up to %v: %s", timeout, reason))
		}
		return job.Ended != "" || !job.AllocID.IsZero()
	})
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return nil, transientError{fmt.Errorf("no node took the build within %v: %s", timeout, cmp.Or(reason, "the servers do not respond"))}
	case err == nil && job.Ended != "":
		return nil, transientError{fmt.Errorf("the build did not start: %s", job.Ended)}
	}
	return job, err
}

// attach runs the session. It ends early if the servers report that the build's task or node is gone.
func (r *Runner) attach(ctx context.Context, name string, job *api.ImageBuild, session *buildsession.Client) (*cluster.PushedImage, error) {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watcher.Go(func() {
		// If watching fails, the stream's own timeout still detects a lost node.
		if ended, err := r.watch(ctx, name, job.JobID, func(job *api.ImageBuild) bool { return job.Ended != "" }); err == nil {
			timeutil.Sleep(ctx, resultTimeout)
			cancel(transientError{fmt.Errorf("the build was interrupted: %s", ended.Ended)})
		}
	})
	stream, err := r.Client.AttachImageBuild(ctx, r.Namespace, name, job)
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), fmt.Errorf("connect to the build on node %s: %w", job.NodeName, err))
	}
	defer stream.Close()
	built, err := session.Run(ctx, stream)
	if errors.Is(err, buildsession.ErrDisconnected) {
		return nil, cmp.Or[error](context.Cause(ctx), transientError{fmt.Errorf("the connection to the build on node %s was lost: run the build again", job.NodeName)})
	}
	return built, err
}

// register stores an image, whose parts the build's node has, under each name.
func (r *Runner) register(ctx context.Context, result *Result, built cluster.PushedImage, job *api.ImageBuild, names []string) error {
	for i, name := range names {
		built.Name = name
		response, err := r.Client.PushImage(ctx, r.Namespace, api.ImagePushRequest{Image: built, NodeID: job.NodeID})
		if err != nil {
			return err
		}
		if response.Image == nil {
			return transientError{fmt.Errorf("store image %q: node %s has built it, but is draining or no longer ready: run the build again", built.ShortName(), job.NodeName)}
		}
		if i == 0 {
			result.Image = *response.Image
		}
		result.OutdatedJobs = append(result.OutdatedJobs, response.Older...)
		if response.Removed != "" {
			result.RemovedTags = append(result.RemovedTags, response.Removed)
		}
	}
	return nil
}
