// This file lists what `cluster prune` can remove.

package unused

import (
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/shares"
	"github.com/cluster/cluster/server/internal/storage/volumes"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// lister collects the unused objects of one namespace.
type lister struct {
	*usage
	found []api.Unused
	// stored has all images and data: by a name that a record can have, whether all with it are unused.
	stored map[storedName]bool

	mayRemove func(api.Unused) bool
	forbidden map[storedName]bool
}

// storedName has the qualified name of an image, the name of a volume or of an old copy, or the job ID of
// an anonymous volume.
type storedName struct {
	kind api.UnusedKind
	name string
}

// List returns the unused objects of one namespace, with the projects last. It leaves out the data on
// nodes that are down, which cannot be deleted. mayRemove decides Forbidden.
func List(sn *state.Snapshot, open vars.Open, namespace string, mayRemove func(api.Unused) bool) ([]api.Unused, error) {
	u, err := readUsage(sn, open, namespace)
	if err != nil {
		return nil, err
	}
	l := &lister{usage: u, stored: map[storedName]bool{}, mayRemove: mayRemove, forbidden: map[storedName]bool{}}
	l.listImages()
	l.listVolumes()
	l.listNodeData()
	for _, name := range slices.Sorted(maps.Keys(u.idleProjects)) {
		l.listProject(name, u.idleProjects[name].Clone())
	}
	return l.found, nil
}

// note records that an object exists, and lists it if it is unused. n may be nil.
func (l *lister) note(name string, item api.Unused, n *cluster.Node, unused bool) {
	key := storedName{item.Kind, name}
	others, known := l.stored[key]
	if l.stored[key] = unused && (others || !known); !unused {
		return
	}
	if item.Namespace = l.namespace; n != nil {
		item.NodeID, item.NodeName = n.ID, n.Name
	}
	if item.Forbidden = !l.mayRemove(item); item.Forbidden {
		l.forbidden[key] = true
	}
	l.found = append(l.found, item)
}

func (l *lister) listImages() {
	for _, image := range l.unusedImages() {
		l.note(image.Name, api.Unused{Kind: api.UnusedImage, Name: image.ShortName(), PushTime: image.PushTime, Size: new(image.Size())}, nil, true)
	}
	for image := range l.sn.Images(l.namespace) {
		if key := (storedName{api.UnusedImage, image.Name}); !l.stored[key] {
			l.stored[key] = false
		}
	}
}

func (l *lister) listVolumes() {
	for v := range l.sn.Volumes(l.namespace) {
		item, n := api.Unused{Kind: api.UnusedVolume, Name: v.Name, ID: v.ID}, l.sn.Node(v.Holder())
		if v.Replication != nil {
			item.Size = new(max(v.RequestedCapacityMinBytes, v.CapacityBytes))
		}
		idle := v.State == cluster.VolumeReady && v.Move == nil && v.ClassMove == nil && n != nil && n.Alive()
		l.note(v.Name, item, n, idle && !shares.IsRegistered(v) && !v.IsBackupTest() && !l.usesVolume(v.Name))
	}
}

func (l *lister) listNodeData() {
	for n := range l.sn.Nodes() {
		for _, v := range n.AnonymousVolumes {
			if v.Namespace != l.namespace {
				continue
			}
			a := l.sn.Alloc(v.AllocID)
			used := l.sn.Job(v.Namespace, v.JobID) != nil || l.deploying[v.JobID] || a != nil && a.Occupies()
			name := cluster.AllocationName(v.JobID, v.TaskGroup, int(v.Index)) + ":" + v.Path
			l.note(v.JobID, api.Unused{Kind: api.UnusedAnonymousVolume, Name: name, ID: v.ID}, n, !used && n.Alive())
		}
		for _, c := range volumes.OldCopies(l.sn, n) {
			if c.Namespace == l.namespace {
				l.note(c.Name, api.Unused{Kind: api.UnusedOldCopy, Name: c.Name, ID: c.ID}, n, n.Alive() && !l.isOnlyCopy(c))
			}
		}
	}
}

// isOnlyCopy reports whether a job or project may need to adopt an old copy, because it uses a volume of
// that name and none is available.
func (l *lister) isOnlyCopy(c cluster.VolumeCopy) bool {
	for v := range l.sn.Volumes(l.namespace) {
		if v.Name == c.Name && v.State == cluster.VolumeReady && !v.Lost(l.sn.Node(v.Holder())) {
			return false
		}
	}
	return l.usesVolume(c.Name)
}

// listProject lists a record if it has nothing left once the listed objects are gone. It modifies r.
func (l *lister) listProject(name string, r project.Record) {
	item, stays := api.Unused{Kind: api.UnusedProject, Namespace: l.namespace, Name: name}, false
	item.Forbidden = !l.mayRemove(item)
	require := func(kind api.UnusedKind, name string) {
		if unused, exists := l.stored[storedName{kind, name}]; exists {
			item.Requires, stays = lists.AppendUnique(item.Requires, kind), stays || !unused
			item.Forbidden = item.Forbidden || l.forbidden[storedName{kind, name}]
		}
	}
	for _, image := range r.Pushed {
		require(api.UnusedImage, cluster.QualifyImageName(image))
	}
	for _, volume := range slices.Clone(r.Volumes) {
		require(api.UnusedVolume, volume)
		require(api.UnusedOldCopy, volume)
		r.ForgetVolume(volume)
	}
	for id := range r.FeatureLevels {
		require(api.UnusedAnonymousVolume, id)
	}
	// What remains in Shared is about volumes that the project has not created.
	if r.Pushed, r.FeatureLevels, r.Shared = nil, nil, nil; !stays && !r.LocatesData() && !r.HasLeftovers() {
		l.found = append(l.found, item)
	}
}
