// This file looks up, creates, updates and deletes dynamic volumes.

package work

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/work/internal/timeutil"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// findVolume looks up a volume by name: a host volume from the configuration, which all namespaces
// share, or a dynamic volume. The error says why an existing volume is currently unavailable.
func (m *volumeManager) findVolume(namespace, name string) (v cluster.HostVolume, exists bool, err error) {
	if v, exists := m.self().HostVolume(name); exists || m.store == nil {
		return v, exists, nil
	}
	made, exists, err := m.store.Find(namespace, name)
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
		v, exists, err = s.client.volumes.findVolume(s.alloc.Namespace(), name)
		if cluster.CodeOf(err) != cluster.CodeUnavailable {
			return v, exists, err
		}
		if reported != err.Error() {
			reported = err.Error()
			s.notice(reported)
		}
		if !timeutil.Sleep(ctx, volumePollInterval) {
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
func (m *volumeManager) isSameVolume(name string, a, b *cluster.Allocation) bool {
	_, configured := m.self().HostVolume(name)
	return configured || a.Namespace() == b.Namespace()
}

// volumeUsers returns the unfinished allocations that use a dynamic volume.
func (m *volumeManager) volumeUsers(v cluster.Volume) (all []*allocRunner) {
	if _, configured := m.self().HostVolume(v.Name); configured {
		return nil
	}
	for _, r := range m.allRunners() {
		rec := r.record()
		if rec.isDone() || rec.group() == nil || rec.Alloc.Namespace() != v.Namespace {
			continue
		}
		for _, request := range rec.group().Volumes {
			if request.SourceFor(int(rec.Alloc.Index)) == v.Name {
				all = append(all, r)
				break
			}
		}
	}
	return all
}

// holdUnused keeps tasks from starting with the volume until release is called. It fails if the
// volume is in use.
func (m *volumeManager) holdUnused(v cluster.Volume, what string) (release func(), err error) {
	release, err = m.store.Hold(v.ID, what)
	if err != nil {
		return nil, err
	}
	// Later allocations find the volume held, and earlier ones are listed here.
	for _, r := range m.volumeUsers(v) {
		release()
		return nil, cluster.Errorf(cluster.CodeRejected, "volume %q is in use by allocation %s of job %q: stop the job first", v.Name, r.id.Short(), r.record().Alloc.JobID())
	}
	return release, nil
}

// restoreHandoverTimeout is how long a restore waits for an interrupted one to release the volume.
const restoreHandoverTimeout = 10 * time.Second

// holdForRestore is holdUnused for a restore. Allocations that wait for an unfinished restore have
// not opened the volume, so they do not prevent another attempt.
func (m *volumeManager) holdForRestore(ctx context.Context, v cluster.Volume) (release func(), err error) {
	const what = "a backup is being restored into it"
	for deadline := time.Now().Add(restoreHandoverTimeout); m.store.AwaitsRestore(v.ID); {
		release, err = m.store.Hold(v.ID, what)
		switch {
		case err == nil && m.store.AwaitsRestore(v.ID):
			return release, nil
		case err == nil: // another restore has just finished
			release()
		case time.Now().After(deadline) || !timeutil.Sleep(ctx, volumePollInterval):
			return nil, err
		}
	}
	return m.holdUnused(v, what)
}

// withVolume looks up the volume that the request names.
func (m *volumeManager) withVolume(serve func(cluster.Volume, http.ResponseWriter, *http.Request) error) func(http.ResponseWriter, *http.Request) error {
	return m.withVolumeID(func(id cluster.ID, w http.ResponseWriter, r *http.Request) error {
		v, err := m.store.Volume(id)
		if err != nil {
			return err
		}
		return serve(v, w, r)
	})
}

// withVolumeID parses the request's volume ID. The volume need not exist.
func (m *volumeManager) withVolumeID(serve func(cluster.ID, http.ResponseWriter, *http.Request) error) func(http.ResponseWriter, *http.Request) error {
	return func(w http.ResponseWriter, r *http.Request) error {
		if m.store == nil {
			return cluster.Errorf(cluster.CodeRejected, "this node does not support dynamic volumes")
		}
		id, err := cluster.ParseID(cmp.Or(r.PathValue("volume"), r.URL.Query().Get("volume")))
		if err != nil {
			return err
		}
		return serve(id, w, r)
	}
}

func (m *volumeManager) serveVolume(id cluster.ID, w http.ResponseWriter, r *http.Request) error {
	defer m.publishVolumes()
	if r.Method == http.MethodDelete {
		return m.serveRemoveVolume(id, w, r)
	}
	return m.serveCreateVolume(id, w, r)
}

func (m *volumeManager) serveCreateVolume(id cluster.ID, w http.ResponseWriter, r *http.Request) error {
	var req cluster.Volume
	if err := readJSON(r, &req); err != nil {
		return err
	}
	if req.ID != id {
		return cluster.Errorf(cluster.CodeInvalid, "create volume %s: the request body describes volume %s", id, req.ID)
	}
	if r.URL.Query().Get("update") == "true" {
		return m.serveUpdateVolume(req, w, r)
	}
	if req.Move != nil { // another node has the data, so a copy left from an earlier migration is stale
		if err := m.store.CompleteMoveOut(id); err != nil {
			return err
		}
	}
	made, err := m.store.Create(req)
	if err != nil {
		return err
	}
	m.migrations.notify()
	return writeJSON(w, r, made)
}

func (m *volumeManager) serveUpdateVolume(req cluster.Volume, w http.ResponseWriter, r *http.Request) error {
	v, err := m.store.Volume(req.ID)
	if err != nil {
		return err
	}
	if req.Name != v.Name { // tasks find their volume by name
		release, err := m.holdUnused(v, "it is being renamed")
		if err != nil {
			return err
		}
		defer release()
	}
	if v, err = m.store.Update(req); err != nil {
		return err
	}
	return writeJSON(w, r, v)
}

func (m *volumeManager) serveRemoveVolume(id cluster.ID, w http.ResponseWriter, r *http.Request) error {
	v, err := m.store.Volume(id)
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return writeJSON(w, r, cluster.IndexResponse{}) // already removed
	}
	if err != nil {
		return err
	}
	release, err := m.holdUnused(v, "it is being deleted")
	if err != nil {
		return err
	}
	defer release()
	if err := m.store.Remove(id); err != nil {
		return err
	}
	return writeJSON(w, r, cluster.IndexResponse{})
}

// conflictingVolume returns a single-writer volume that both allocations would write to, or "".
func (m *volumeManager) conflictingVolume(a, b *cluster.Allocation) string {
	g, h := a.Group(), b.Group()
	if a.ID == b.ID || g == nil || h == nil {
		return ""
	}
	for _, one := range g.Volumes {
		for _, other := range h.Volumes {
			name := one.SourceFor(int(a.Index))
			if one.ReadOnly || other.ReadOnly || name != other.SourceFor(int(b.Index)) || !m.isSameVolume(name, a, b) {
				continue
			}
			if one.Exclusive() || other.Exclusive() || m.isSingleWriter(a.Namespace(), name) {
				return name
			}
		}
	}
	return ""
}

// isSingleWriter reports whether the dynamic volume was created for a single writer, which
// overrides the job's access mode.
func (m *volumeManager) isSingleWriter(namespace, name string) bool {
	if _, configured := m.self().HostVolume(name); configured || m.store == nil {
		return false
	}
	return slices.ContainsFunc(m.store.All(), func(v cluster.Volume) bool { return v.Namespace == namespace && v.Name == name && v.Exclusive() })
}
