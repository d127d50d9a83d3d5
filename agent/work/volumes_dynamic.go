// This file looks up, creates, updates and deletes dynamic volumes.

package work

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// findVolume looks up a volume by name: a host volume from the configuration, which all namespaces
// share, or a dynamic volume. The error says why an existing volume is currently unavailable.
func (n *Node) findVolume(namespace, name string) (v cluster.HostVolume, exists bool, err error) {
	if v, exists := n.self.Load().HostVolume(name); exists || n.volumes == nil {
		return v, exists, nil
	}
	made, exists, err := n.volumes.Find(namespace, name)
	return cluster.HostVolume{Name: name, Path: made.HostPath, ID: made.ID.String()}, exists, err
}

// volumePollInterval is the time between attempts to get a volume that is held.
const volumePollInterval = 500 * time.Millisecond

// awaitVolume looks up a volume, and waits while an operation such as a backup holds it.
func (s *taskSetup) awaitVolume(ctx context.Context, name string) (v cluster.HostVolume, exists bool, err error) {
	if _, configured := s.node.HostVolume(name); !configured {
		if err := s.confirmAssignment(ctx, name); err != nil {
			return v, false, err
		}
	}
	for reported := ""; ; {
		v, exists, err = s.client.findVolume(s.alloc.Namespace(), name)
		if cluster.CodeOf(err) != cluster.CodeUnavailable {
			return v, exists, err
		}
		if reported != err.Error() {
			reported = err.Error()
			s.notice(reported)
		}
		if !sleepCtx(ctx, volumePollInterval) {
			return v, exists, context.Cause(ctx)
		}
	}
}

// assignmentGrace is how long tasks with a volume wait for the servers, once per agent start.
const assignmentGrace = 20 * time.Second

// confirmAssignment keeps a task from the journal off a volume that was restored on another node
// while this one was down. It waits for the servers' first list of allocations. If none arrives
// within assignmentGrace the task starts, so that a database survives a power loss without servers.
func (s *taskSetup) confirmAssignment(ctx context.Context, volume string) error {
	n := s.client
	n.fenceMu.Lock()
	if n.fence.graceEnd.IsZero() {
		n.fence.graceEnd = time.Now().Add(assignmentGrace)
	}
	timeout := time.NewTimer(time.Until(n.fence.graceEnd))
	n.fenceMu.Unlock()
	defer timeout.Stop()
	select {
	case <-n.fence.assigned:
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-timeout.C:
	}
	select {
	case <-n.fence.assigned:
	default:
		n.log.Warn("no server confirms that the volume is still current; the task starts on the local data", "volume", volume, "alloc", s.alloc.ID.String())
	}
	r := n.runner(s.alloc.ID)
	switch {
	case r == nil:
	case r.record().Orphan, r.record().Alloc.ClientStatus == cluster.ClientLost: // this includes poststop tasks
		return driver.Invalidf("the servers have abandoned this allocation, so the data on this node may be stale")
	case r.record().Alloc.Terminal() && s.spec.Hook() != cluster.HookPoststop:
		return errStopRequested
	}
	return nil
}

// isSameVolume reports whether the name refers to the same volume for both allocations.
func (n *Node) isSameVolume(name string, a, b *cluster.Allocation) bool {
	_, configured := n.self.Load().HostVolume(name)
	return configured || a.Namespace() == b.Namespace()
}

// volumeUsers returns the unfinished allocations that use a dynamic volume.
func (n *Node) volumeUsers(v cluster.Volume) (all []*allocRunner) {
	if _, configured := n.self.Load().HostVolume(v.Name); configured {
		return nil
	}
	for _, r := range n.allRunners() {
		rec := r.record()
		if rec.isDone() || rec.group() == nil || rec.Alloc.Namespace() != v.Namespace {
			continue
		}
		for _, request := range rec.group().Volumes {
			if request.Of(int(rec.Alloc.Index)) == v.Name {
				all = append(all, r)
				break
			}
		}
	}
	return all
}

// holdUnused keeps tasks from starting with the volume until release is called. It fails if the
// volume is in use.
func (n *Node) holdUnused(v cluster.Volume, what string) (release func(), err error) {
	release, err = n.volumes.Hold(v.ID, what)
	if err != nil {
		return nil, err
	}
	// Later allocations find the volume held, and earlier ones are listed here.
	for _, r := range n.volumeUsers(v) {
		release()
		return nil, cluster.Errorf(cluster.CodeRejected, "volume %q is in use by allocation %s of job %q: stop the job first", v.Name, r.id.Short(), r.record().Alloc.JobID())
	}
	return release, nil
}

// restoreHandoverTimeout is how long a restore waits for an interrupted one to release the volume.
const restoreHandoverTimeout = 10 * time.Second

// holdForRestore is holdUnused for a restore. Allocations that wait for an unfinished restore have
// not opened the volume, so they do not prevent another attempt.
func (n *Node) holdForRestore(ctx context.Context, v cluster.Volume) (release func(), err error) {
	const what = "a backup is being restored into it"
	for deadline := time.Now().Add(restoreHandoverTimeout); n.volumes.AwaitsRestore(v.ID); {
		release, err = n.volumes.Hold(v.ID, what)
		switch {
		case err == nil && n.volumes.AwaitsRestore(v.ID):
			return release, nil
		case err == nil: // another restore has just finished
			release()
		case time.Now().After(deadline) || !sleepCtx(ctx, volumePollInterval):
			return nil, err
		}
	}
	return n.holdUnused(v, what)
}

// withVolume looks up the volume that the request names.
func (n *Node) withVolume(serve func(cluster.Volume, http.ResponseWriter, *http.Request) error) func(http.ResponseWriter, *http.Request) error {
	return n.withVolumeID(func(id cluster.ID, w http.ResponseWriter, r *http.Request) error {
		v, err := n.volumes.Volume(id)
		if err != nil {
			return err
		}
		return serve(v, w, r)
	})
}

// withVolumeID parses the request's volume ID. The volume need not exist.
func (n *Node) withVolumeID(serve func(cluster.ID, http.ResponseWriter, *http.Request) error) func(http.ResponseWriter, *http.Request) error {
	return func(w http.ResponseWriter, r *http.Request) error {
		if n.volumes == nil {
			return cluster.Errorf(cluster.CodeRejected, "this node does not support dynamic volumes")
		}
		id, err := cluster.ParseID(cmp.Or(r.PathValue("volume"), r.URL.Query().Get("volume")))
		if err != nil {
			return err
		}
		return serve(id, w, r)
	}
}

func (n *Node) serveVolume(id cluster.ID, w http.ResponseWriter, r *http.Request) error {
	defer n.publishVolumes()
	if r.Method == http.MethodDelete {
		return n.serveRemoveVolume(id, w, r)
	}
	return n.serveCreateVolume(id, w, r)
}

func (n *Node) serveCreateVolume(id cluster.ID, w http.ResponseWriter, r *http.Request) error {
	var req cluster.Volume
	if err := readJSON(r, &req); err != nil {
		return err
	}
	if req.ID != id {
		return cluster.Errorf(cluster.CodeInvalid, "create volume %s: the request body describes volume %s", id, req.ID)
	}
	if r.URL.Query().Get("update") == "true" {
		return n.serveUpdateVolume(req, w, r)
	}
	if req.Move != nil { // another node has the data, so a copy left from an earlier migration is stale
		if err := n.volumes.LetGo(id); err != nil {
			return err
		}
	}
	made, err := n.volumes.Make(req)
	if err != nil {
		return err
	}
	n.migrations.notify()
	return writeJSON(w, r, made)
}

func (n *Node) serveUpdateVolume(req cluster.Volume, w http.ResponseWriter, r *http.Request) error {
	v, err := n.volumes.Volume(req.ID)
	if err != nil {
		return err
	}
	if req.Name != v.Name { // tasks find their volume by name
		release, err := n.holdUnused(v, "it is being renamed")
		if err != nil {
			return err
		}
		defer release()
	}
	if v, err = n.volumes.Update(req); err != nil {
		return err
	}
	return writeJSON(w, r, v)
}

func (n *Node) serveRemoveVolume(id cluster.ID, w http.ResponseWriter, r *http.Request) error {
	v, err := n.volumes.Volume(id)
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return writeJSON(w, r, cluster.IndexResponse{}) // already removed
	}
	if err != nil {
		return err
	}
	release, err := n.holdUnused(v, "it is being deleted")
	if err != nil {
		return err
	}
	defer release()
	if err := n.volumes.Remove(id); err != nil {
		return err
	}
	return writeJSON(w, r, cluster.IndexResponse{})
}
