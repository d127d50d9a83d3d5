// This file mounts anonymous volumes into tasks, and reports those that have data.

package work

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/work/internal/anonvolumes"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
)

// anonymousVolumeInterval is the time between two checks of the unwritten volumes.
const anonymousVolumeInterval = 5 * time.Second

func (n *Node) openAnonymousVolumes() error {
	dir, err := filepath.Abs(filepath.Join(n.config.Dir, "anonymous-volumes"))
	if err != nil {
		return fmt.Errorf("open node: %w", err)
	}
	var problems []error
	n.anonymous, problems = anonvolumes.Open(anonvolumes.Config{
		Dir: dir,
		Active: func(id cluster.ID) bool {
			r := n.runner(id)
			return r != nil && r.record().mayStillWrite()
		},
		Publish: func(written []cluster.AnonymousVolume) {
			n.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) {
				next := *self
				next.AnonymousVolumes = written
				return &next, !slices.Equal(written, self.AnonymousVolumes)
			})
		},
	})
	for _, problem := range problems {
		n.log.Error("anonymous volume is unusable, so its task starts without its data", "err", problem)
	}
	return nil
}

// mayStillWrite reports whether a task may be running, or may start again. Unlike isDone, it does not wait
// for the driver's cleanup, which can follow the report of the allocation's final status.
func (r allocRecord) mayStillWrite() bool {
	return slices.ContainsFunc(r.Tasks, func(t taskRecord) bool {
		return t.State != cluster.TaskDead || t.Stage == stageStarting || t.Stage == stageRunning
	})
}

func (n *Node) anonymousVolumeLoop(ctx context.Context) {
	for timeutil.Sleep(ctx, anonymousVolumeInterval) {
		n.warnOfAnonymousVolumes(n.anonymous.Sweep())
	}
}

func (n *Node) warnOfAnonymousVolumes(err error) {
	if err != nil {
		n.log.Warn("cannot update anonymous volumes", "err", err)
	}
}

// withAnonymousVolumes adds the task's anonymous volumes, and calls start. It waits while an earlier
// allocation uses their data.
func (s *taskSetup) withAnonymousVolumes(ctx context.Context, start func() error) error {
	if len(s.spec.AnonymousVolumes) == 0 {
		return start()
	}
	if obstacle := anonymousVolumeObstacle(s.driver, s.node); obstacle != "" {
		driver.Warn(s.notice, obstacle+", so anonymous_volumes are lost when the task restarts")
		return start()
	}
	defer func() { s.client.warnOfAnonymousVolumes(s.client.anonymous.Started(s.alloc.ID, s.spec.Name)) }()
	for _, path := range s.spec.AnonymousVolumes {
		if err := s.attachAnonymousVolume(ctx, path); err != nil {
			return fmt.Errorf("mount the anonymous volume %s: %w", path, err)
		}
	}
	return start()
}

// anonymousVolumeObstacle returns why containers could not write to the node's directories, or "". They
// then run without the volumes, which their users may not even have asked for.
func anonymousVolumeObstacle(d driver.Driver, self *cluster.Node) string {
	engine := self.Drivers["docker"].Attributes
	switch mounter, ok := d.(driver.VolumeMounter); {
	case !ok || mounter.Attaches() != nil:
		return "the driver cannot mount volumes on this node"
	case engine["driver.docker.userns"] != "":
		return "this node's Docker Engine remaps user IDs"
	case engine["driver.docker.version"] != "" && engine["driver.docker."+cluster.AttributeSELinux] == "true":
		return "this node's Docker Engine uses SELinux"
	}
	return ""
}

func (s *taskSetup) attachAnonymousVolume(ctx context.Context, path string) error {
	a := s.alloc
	want := cluster.AnonymousVolume{Namespace: a.Namespace(), JobID: a.JobID(), TaskGroup: a.TaskGroup, Index: a.Index, Task: s.spec.Name, Path: path, AllocID: a.ID}
	for reported := false; ; reported = true {
		dir, written, err := s.client.anonymous.Acquire(want)
		if _, inUse := errors.AsType[*anonvolumes.InUseError](err); !inUse {
			s.task.Volumes = append(s.task.Volumes, driver.Volume{Source: dir, Target: path, Populate: !written, Unclaimed: !written})
			return err
		}
		if !reported {
			s.notice(err.Error())
		}
		if !timeutil.Sleep(ctx, volumePollInterval) {
			return context.Cause(ctx)
		}
	}
}

// checkAnonymousVolumes reports what the allocation's tasks have written.
func (r *allocRunner) checkAnonymousVolumes() {
	if g := r.record().group(); g != nil && g.HasAnonymousVolumes() {
		r.node.warnOfAnonymousVolumes(r.node.anonymous.Check(r.id))
	}
}

// passAnonymousVolumesOn restarts the tasks that have started beside a finished allocation, before that
// wrote to its volumes. They then get its data.
func (n *Node) passAnonymousVolumesOn(ctx context.Context, finished *allocRunner) {
	if g := finished.record().group(); g == nil || !g.HasAnonymousVolumes() {
		return
	}
	superseded, err := n.anonymous.Supersede(finished.id)
	n.warnOfAnonymousVolumes(err)
	for _, v := range superseded {
		if r := n.runner(v.AllocID); r != nil {
			r.post(ctx, func() {
				i := slices.IndexFunc(r.rec.Tasks, func(t taskRecord) bool { return t.Name == v.Task })
				r.setRecord(r.rec.withRestart(i, "The previous allocation has left data in "+v.Path, r.now()), persistWrite)
			})
		}
	}
}

func (n *Node) serveAnonymousVolumeDelete(w http.ResponseWriter, r *http.Request) error {
	id, err := cluster.ParseID(r.PathValue("id"))
	if err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "read the volume's ID: %w", err)
	}
	if err := n.anonymous.Delete(id); err != nil {
		return err
	}
	return writeJSON(w, r, nil)
}
