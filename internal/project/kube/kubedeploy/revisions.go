// This file keeps the earlier versions of workloads and ConfigMaps from which stored job versions were made.
//
// Jobs do not refer to them, because that would change the jobs. Instead, variables and job versions have
// indexes of the same Raft log: a job version was made from the objects that were stored at its index.

package kubedeploy

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/server/api"
)

// revisionKind gives a revision the variable kube/revision/PROJECT/OBJECT/SINCE, with hashes for the names.
const revisionKind kube.Kind = "Revision"

// revision is an earlier version of an object, which was current between two indexes. The second is that of
// its own variable, which is written just before the object is replaced.
type revision struct {
	object       string // the refHash of the object
	since, until uint64
}

func (r revision) covers(index uint64) bool { return r.since <= index && index < r.until }

// revisions has those of one project's objects.
type revisions struct {
	store   *Store
	project string
	all     []revision // oldest first
}

func (h *revisions) ref(name string) kube.Ref {
	return kube.Ref{Kind: revisionKind, Name: project.Digest([]byte(h.project))[:12] + "/" + name}
}

func (h *revisions) refOf(r revision) kube.Ref { return h.ref(fmt.Sprint(r.object, "/", r.since)) }

// revisions lists those of a project.
func (s *Store) revisions(ctx context.Context, project string) (*revisions, error) {
	h := &revisions{store: NewStore(s.client, s.namespace), project: project}
	h.store.writer = s.writer
	list, _, err := s.client.Variables(ctx, api.Query{Namespace: s.namespace, Prefix: ObjectPath(h.ref(""))})
	if err != nil {
		return nil, fmt.Errorf("list the revisions of project %q: %w", project, err)
	}
	for _, v := range list {
		if since, err := strconv.ParseUint(path.Base(v.Path), 10, 64); err == nil {
			h.all = append(h.all, revision{path.Base(path.Dir(v.Path)), since, v.ModifyIndex})
		}
	}
	lists.Sort(h.all, func(a, b revision) int { return cmp.Compare(a.until, b.until) })
	return h, nil
}

// find returns the position in h.all of the object's revision at an index, or -1.
func (h *revisions) find(ref kube.Ref, index uint64) int {
	return slices.IndexFunc(h.all, func(r revision) bool { return r.object == refHash(ref) && r.covers(index) })
}

// read returns the object as it was at an index, or nil if no revision has it.
func (h *revisions) read(ctx context.Context, ref kube.Ref, index uint64) (*kube.Object, error) {
	i := h.find(ref, index)
	if i < 0 {
		return nil, nil
	}
	o, err := h.store.load(ctx, ref.Kind, ObjectPath(h.refOf(h.all[i])))
	if err != nil {
		return nil, fmt.Errorf("read an earlier version of %s: %w", ref, err)
	}
	return o, nil
}

// add keeps an object that has been current since an index.
func (h *revisions) add(ctx context.Context, o *kube.Object, since uint64) error {
	r := revision{object: refHash(o.Ref), since: since}
	if err := h.remove(ctx, func(other revision) bool { return other.object == r.object && other.since == since }); err != nil { // an interrupted run has added it
		return err
	}
	copied := *o
	copied.Ref = h.refOf(r)
	return h.store.Put(ctx, &copied)
}

func (h *revisions) remove(ctx context.Context, matches func(revision) bool) error {
	for _, r := range h.all {
		if !matches(r) {
			continue
		}
		ref := h.refOf(r)
		if err := h.store.deleteParts(ctx, ref, ""); err != nil {
			return storeError(ref, err)
		}
		if err := h.store.writer.DeleteVariable(ctx, h.store.namespace, ObjectPath(ref), nil); err != nil {
			return storeError(ref, err)
		}
	}
	h.all = slices.DeleteFunc(h.all, matches)
	return nil
}

// versionIndexes has the JobModifyIndex of each stored version of a project's jobs, newest first, by job ID.
type versionIndexes map[string][]uint64

// update keeps the versions that the namespace's changes replace, and removes the revisions that no job version
// needs. With removed, the objects that the changes delete are gone, and theirs go too.
func (h *revisions) update(ctx context.Context, n *Namespace, versions versionIndexes, removed bool) error {
	jobIDs, gone := map[string]string{}, map[string]bool{} // by refHash
	for _, o := range n.source.Objects {
		jobIDs[refHash(o.Ref)] = o.JobID
	}
	for _, c := range n.Changes { // an earlier template may need a ConfigMap that is pruned
		gone[refHash(c.Object().Ref)] = removed && c.New == nil && (c.Action == kube.Deleted || c.Old.Kind.IsWorkload())
	}
	isNeeded := func(r revision) bool {
		for id, indexes := range versions {
			if cmp.Or(jobIDs[r.object], id) == id && slices.ContainsFunc(indexes, r.covers) {
				return !gone[r.object]
			}
		}
		return false
	}
	if err := h.remove(ctx, func(r revision) bool { return !isNeeded(r) }); err != nil || removed {
		return err
	}
	for _, c := range n.Changes {
		if !replacesRevision(c) || c.Old.Project != h.project {
			continue
		}
		since := n.store.since(c.Old.Ref)
		for _, id := range n.users[c.Old.Ref] { // version 0.4.0 and Restore write an object after its jobs
			if indexes := versions[id]; len(indexes) > 0 && h.find(c.Old.Ref, indexes[0]) < 0 {
				since = min(since, indexes[0])
			}
		}
		if isNeeded(revision{refHash(c.Old.Ref), since, ^uint64(0)}) {
			if err := h.add(ctx, c.Old, since); err != nil {
				return err
			}
		}
	}
	return nil
}

// replacesRevision reports whether a rollback could return to the version before the change.
func replacesRevision(c kube.Change) bool {
	if c.Old == nil || !c.Old.HasRevisions() {
		return false
	}
	if c.New == nil {
		return c.Action == kube.Pruned && c.Old.Kind == kube.ConfigMap
	}
	return !c.New.SameContent(c.Old)
}

// updateRevisions calls revisions.update for each project that the changes concern: before they are stored,
// and with removed after objects were deleted. A token without access to the revisions gets a warning.
func (d *Deployer) updateRevisions(ctx context.Context, n *Namespace, removed bool) error {
	projects := map[string]bool{}
	for _, c := range n.Changes {
		if !removed && replacesRevision(c) || removed && c.New == nil && (c.Old.HasRevisions() || c.Old.Kind.IsWorkload()) {
			projects[c.Old.Project] = true
		}
	}
	for _, name := range sortedKeys(projects) {
		versions, err := d.readVersionIndexes(ctx, n, name)
		var h *revisions
		if err == nil {
			h, err = n.store.revisions(ctx, name)
		}
		if err == nil {
			err = h.update(ctx, n, versions, removed)
		}
		if cluster.CodeOf(err) == cluster.CodeForbidden {
			d.warn(n.Name, "cannot keep the earlier manifests of project %q, so a rollback cannot restore them: %v", name, err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (d *Deployer) readVersionIndexes(ctx context.Context, n *Namespace, name string) (versionIndexes, error) {
	all := versionIndexes{}
	for id, job := range n.jobs {
		if job.Meta[project.MetaProject] != kube.EngineName(name) || job.ParentID != "" {
			continue
		}
		versions, err := d.jobVersions(ctx, n.Name, id)
		if err != nil {
			return nil, err
		}
		for _, v := range versions {
			all[id] = append(all[id], v.JobModifyIndex)
		}
	}
	return all, nil
}

// jobVersions returns a job's versions, newest first. A job that does not exist has none.
func (d *Deployer) jobVersions(ctx context.Context, namespace, id string) ([]*cluster.Job, error) {
	versions, _, err := d.Client.JobVersions(ctx, id, api.Query{Namespace: namespace})
	if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
		return nil, fmt.Errorf("read the versions of job %q: %w", id, err)
	}
	return versions, nil
}
