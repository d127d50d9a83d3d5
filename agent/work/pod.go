// This file has the rules for the tasks of a pod: shared IPC, termination logs, and independent failures.

package work

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/work/internal/redact"
	"github.com/cluster/cluster/agent/work/internal/render"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// failsAlone reports whether the other main tasks keep running when the i-th task fails, as in a Kubernetes
// pod with restartPolicy Never.
func (r allocRecord) failsAlone(i int) bool {
	return r.group().Pod && r.Alloc.Job.IsBatch() && r.spec(i).Lifecycle == nil && r.spec(i).RestartPolicy.Attempts == 0
}

// terminationLog returns the path of the task's termination log in its container, or "" if it has none.
func terminationLog(g *cluster.TaskGroup, t *cluster.Task) string {
	if t.TerminationLog == "" && g.Pod && t.HasImage() {
		return cluster.DefaultTerminationLog
	}
	return t.TerminationLog
}

// shareIPC gives a container the IPC namespace and the /dev/shm of its pod, unless it selects its own.
func (s *taskSetup) shareIPC(context.Context) error {
	if g := s.alloc.Group(); !g.Pod || len(g.Tasks) == 1 || !s.client.runsContainers(s.spec) || s.spec.Config["ipc_mode"] != nil {
		return nil
	}
	namespace, shm, err := s.dirs.CreateIPC(s.isRemapped())
	if err != nil {
		return fmt.Errorf("share IPC between the pod's containers: %w", err)
	}
	const target = "/dev/shm"
	if s.task.IPCNamespace = namespace; s.spec.Config["shm_size"] == nil && !s.mountsOver(target) {
		s.task.Volumes = append(s.task.Volumes, driver.Volume{Source: shm, Target: target})
	}
	return nil
}

// mountTerminationLog mounts an empty file as the task's termination log.
func (s *taskSetup) mountTerminationLog(context.Context) error {
	target := terminationLog(s.alloc.Group(), s.spec)
	if target == "" || !s.client.runsContainers(s.spec) || s.mountsOver(target) {
		return nil
	}
	file, err := s.dirs.CreateTerminationLog(s.spec.Name, s.isRemapped())
	if err != nil {
		return fmt.Errorf("create the termination log: %w", err)
	}
	s.task.Volumes = append(s.task.Volumes, driver.Volume{Source: file, Target: target})
	return nil
}

// mountsOver reports whether the job mounts something at a path in the container, or above it. A mount
// point below would be created in the user's volume, or in the host's /dev.
func (s *taskSetup) mountsOver(name string) bool {
	targets := s.spec.MountTargets()
	for _, v := range s.task.Volumes {
		targets = append(targets, v.Target)
	}
	return slices.ContainsFunc(targets, func(target string) bool {
		return strings.HasPrefix(name+"/", path.Join("/", s.scope.Interpolate(target))+"/")
	})
}

// terminationMessage returns the end of what the exited i-th task has written to its termination log, or else
// to its output. given is what the task was started with, or nil if a previous agent started it.
func (r *allocRunner) terminationMessage(ctx context.Context, rec *allocRecord, i int, exit driver.Exit, given *render.Result) string {
	spec, dir, text := rec.spec(i), r.node.allocDir(r.id), ""
	if terminationLog(rec.group(), spec) != "" {
		text = dir.ReadTerminationLog(spec.Name)
	}
	if text == "" && spec.TerminationLogFallback && !exit.Successful() {
		text = dir.ReadLastOutput(spec.Name)
	}
	if text == "" {
		return ""
	}
	if given == nil {
		given = &render.Result{Given: r.cachedValues(ctx, rec, i)}
	}
	return outputSummary(redact.New(rec.Alloc, spec, given.Given).Text(text))
}
