// This file stores storage classes, and resolves the class of a request.

package shares

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/state"
)

const maxClasses = 64

// Class is the value of a key with metakey.ClassPrefix.
type Class struct {
	Share    cluster.Share
	Failover cluster.VolumeFailover `json:",omitempty"`
	Sealed   []byte                 `json:",omitempty"` // api.ShareCredentials
	Revision uint64                 // see cluster.Sharing
	Marker   string                 // see api.ShareOperation
}

// defaultClass is the value of metakey.DefaultClass.
type defaultClass struct {
	Name          string
	CapacityBytes int64 `json:",omitempty"`
}

// ClassKeys are the keys on which the list of classes depends.
func ClassKeys() []state.Key {
	return []state.Key{state.MetasKey(metakey.ClassPrefix), state.MetaKey(metakey.DefaultClass), state.TableKey(state.Volumes)}
}

func isBuiltIn(class string) bool {
	return class == cluster.ClassLocal || class == cluster.ClassReplicated
}

func readDefault(sn *state.Snapshot) (d defaultClass) {
	if json.Unmarshal(sn.Meta(metakey.DefaultClass), &d) != nil {
		return defaultClass{Name: cluster.ClassLocal}
	}
	return d
}

// FindClass returns a class that is a share.
func FindClass(sn *state.Snapshot, name string) (c Class, err error) {
	if isBuiltIn(name) {
		return c, cluster.Errorf(cluster.CodeInvalid, "storage class %q is built in, and is not a share", name)
	}
	if json.Unmarshal(sn.Meta(metakey.ClassPrefix+name), &c) != nil {
		return c, cluster.Errorf(cluster.CodeNotFound, "storage class %.64q not found: `cluster storage class list` shows the classes", name)
	}
	return c, nil
}

// Classes returns the built-in classes and then the others by name, with their volumes in a namespace.
func Classes(sn *state.Snapshot, namespace string, visible func(*cluster.Volume) bool) []api.StorageClass {
	all := []api.StorageClass{{Name: cluster.ClassLocal}, {Name: cluster.ClassReplicated}}
	for key := range sn.Metas(metakey.ClassPrefix) {
		name := strings.TrimPrefix(key, metakey.ClassPrefix)
		if c, err := FindClass(sn, name); err == nil {
			all = append(all, api.StorageClass{Name: name, Share: &c.Share, Failover: c.Failover, HasCredentials: c.Sealed != nil})
		}
	}
	counts := map[string]int{}
	for v := range sn.Volumes(namespace) {
		if visible(v) {
			counts[v.StorageClass()]++
		}
	}
	for i, d := 0, readDefault(sn); i < len(all); i++ {
		if all[i].Volumes = counts[all[i].Name]; all[i].Name == d.Name {
			all[i].Default, all[i].CapacityBytes = true, d.CapacityBytes
		}
	}
	return all
}

func checkClass(name string, c api.StorageClassConfig) error {
	switch {
	case !cluster.IsName(name, "-_"):
		return cluster.Errorf(cluster.CodeInvalid, "the name must be 1 to %d letters, digits, dashes and underscores", cluster.MaxNameLength)
	case isBuiltIn(name):
		return cluster.Errorf(cluster.CodeInvalid, "that name is built in: choose another")
	case c.Share.ReadOnly():
		return cluster.Errorf(cluster.CodeInvalid, "volumes cannot be created in a read-only share: use `cluster volume register` for it")
	}
	return cmp.Or(c.Share.Validate(), c.Failover.Validate(), CheckCredentials(&c.Share, c.Credentials))
}

// MarkerFor returns the marker of a class that is being stored, and whether it may be created. The volumes
// of a class must have been copied to its new location, and the marker with them.
func MarkerFor(sn *state.Snapshot, name string, share *cluster.Share, unique string) (marker string, create bool) {
	old, missing := FindClass(sn, name)
	if missing != nil {
		return "cluster-class-" + unique, true
	}
	return old.Marker, old.Share.String() == share.String() || len(volumesIn(sn, name)) == 0
}

// volumesIn returns the volumes that are in the class, or moving to it.
func volumesIn(sn *state.Snapshot, class string) []*cluster.Volume {
	return slices.DeleteFunc(Volumes(sn), func(v *cluster.Volume) bool {
		return (v.Share == nil || v.Class != class) && (!v.ClassMove.Active() || v.ClassMove.Class != class)
	})
}

// checkUnused refuses another location for a class while a node may write to the old one.
func checkUnused(sn *state.Snapshot, class string) error {
	for _, v := range volumesIn(sn, class) {
		reason := ""
		for a := range sn.VolumeUsers(v) {
			reason = fmt.Sprintf("is in use by job %q", a.JobID())
		}
		switch {
		case v.ClassMove.Active():
			reason = "is being moved"
		case reason == "" && len(v.Sharing.Claims) > 0:
			reason = "is claimed by node " + v.Sharing.Claims[0].NodeName
		case reason == "":
			continue
		}
		return rejected("its location cannot change while volume %q of namespace %q %s: stop the jobs, copy the files, and try again",
			v.Name, v.Namespace, reason)
	}
	return nil
}

// PutClass returns the swaps that store a class. They enable typed fields, which keeps out the servers
// that would ignore classes.
func PutClass(sn *state.Snapshot, sealer backups.Sealer, name, marker string, config api.StorageClassConfig, replace bool) ([]state.MetaSwap, error) {
	if err := checkClass(name, config); err != nil {
		return nil, err
	}
	old, missing := FindClass(sn, name)
	switch {
	case missing == nil && !replace:
		return nil, rejected("it exists: use another name, or -replace")
	case missing != nil && len(Classes(sn, cluster.DefaultNamespace, func(*cluster.Volume) bool { return false })) >= maxClasses:
		return nil, rejected("the limit is %d classes: remove one first", maxClasses)
	}
	if missing == nil && old.Share.String() != config.Share.String() {
		if err := checkUnused(sn, name); err != nil {
			return nil, err
		}
	}
	sealed, err := seal(sealer, classPurpose(name), config.Credentials)
	if err != nil {
		return nil, err
	}
	text, err := json.Marshal(Class{config.Share, config.Failover, sealed, old.Revision + 1, marker})
	return []state.MetaSwap{swap(sn, metakey.ClassPrefix+name, text), swap(sn, metakey.TypedFields, []byte("1"))}, err
}

func swap(sn *state.Snapshot, key string, value []byte) state.MetaSwap {
	return state.MetaSwap{Key: key, Old: sn.Meta(key), New: value}
}

// DeleteClass returns the swaps that delete a class that nothing refers to.
func DeleteClass(sn *state.Snapshot, name string) ([]state.MetaSwap, error) {
	if _, err := FindClass(sn, name); err != nil {
		return nil, err
	}
	if readDefault(sn).Name == name {
		return nil, rejected("storage class %q is the default: choose another with `cluster storage class default` first", name)
	}
	for _, v := range volumesIn(sn, name) {
		return nil, rejected("storage class %q has volume %q of namespace %q: delete that, or move it with `cluster volume move -class`",
			name, v.Name, v.Namespace)
	}
	return []state.MetaSwap{swap(sn, metakey.ClassPrefix+name, nil), swap(sn, metakey.DefaultClass, sn.Meta(metakey.DefaultClass))}, nil
}

// SetDefault returns the swaps that make a class the default.
func SetDefault(sn *state.Snapshot, name string, capacity int64) ([]state.MetaSwap, error) {
	switch _, missing := FindClass(sn, name); {
	case missing != nil && !isBuiltIn(name):
		return nil, missing
	case name == cluster.ClassReplicated && capacity <= 0:
		return nil, cluster.Errorf(cluster.CodeInvalid, "a replicated volume has a fixed size: specify that of new volumes with -capacity")
	case name != cluster.ClassReplicated && capacity != 0:
		return nil, cluster.Errorf(cluster.CodeInvalid, "only the class replicated has a default capacity: omit -capacity")
	case name == cluster.ClassLocal:
		return []state.MetaSwap{swap(sn, metakey.DefaultClass, nil)}, nil
	}
	text, err := json.Marshal(defaultClass{name, capacity})
	class := metakey.ClassPrefix + name
	return []state.MetaSwap{swap(sn, metakey.DefaultClass, text), swap(sn, class, sn.Meta(class)), swap(sn, metakey.TypedFields, []byte("1"))}, err
}

// Existing returns the volume that a request refers to by its ID, or else a shared or moving one with
// its name, or else any with its name, or nil.
func Existing(sn *state.Snapshot, want *cluster.Volume) (found *cluster.Volume) {
	if v := sn.Volume(want.ID); v != nil {
		return v
	}
	for v := range sn.Volumes(want.Namespace) {
		if v.Name == want.Name && (found == nil || v.Share != nil || v.ClassMove.Active()) {
			found = v
		}
	}
	return found
}

// ResolveClass returns a copy of a create request in which Class is set only if it names a share.
// A new volume without a class, replicas or a path gets the default class. If that is a share, a volume
// for a particular node stays local.
func ResolveClass(sn *state.Snapshot, request *cluster.Volume) (*cluster.Volume, error) {
	want, existing := *request, Existing(sn, request)
	switch d := readDefault(sn); {
	case existing != nil && want.Class != "" && want.Class != existing.StorageClass():
		return nil, rejected("it exists in %s: use `cluster volume move -class %s`", describeClass(existing), want.Class)
	case existing != nil && existing.Share != nil && (want.ReplicationSpec != nil || want.HostPath != ""):
		return nil, rejected("it exists in %s: use `cluster volume move -class`, or another name", describeClass(existing))
	case existing != nil && existing.ClassMove.Active():
		return nil, rejected("it is moving to class %s: try again when that is done", existing.ClassMove.Class)
	case existing != nil && existing.Share != nil:
		return &want, nil
	case !want.NodeID.IsZero() && !isBuiltIn(d.Name):
	case existing == nil && want.Class == "" && want.ReplicationSpec == nil && want.HostPath == "" && want.ID.IsZero():
		want.Class, want.RequestedCapacityMinBytes = d.Name, cmp.Or(want.RequestedCapacityMinBytes, d.CapacityBytes)
	}
	replicas := 0
	if want.ReplicationSpec != nil {
		replicas = want.ReplicationSpec.Replicas
	}
	switch class := want.Class; {
	case class != "" && want.HostPath != "" && class != cluster.ClassLocal,
		class != "" && replicas == 2 && class != cluster.ClassReplicated, class != "" && replicas == 1 && class != cluster.ClassLocal:
		return nil, cluster.Errorf(cluster.CodeInvalid, "class %s cannot be combined with that number of replicas, or a host_path", class)
	case class != "" && !isBuiltIn(class):
		return &want, nil
	case class == cluster.ClassReplicated && replicas == 0 && existing == nil:
		want.ReplicationSpec = &cluster.ReplicationSpec{Replicas: 2}
	}
	if want.Class = ""; want.IsRestoreTarget() { // the backup can be of a shared volume
		want.RequestedCapabilities = want.SingleNodeCapabilities()
	}
	if want.Failover != "" || slices.ContainsFunc(want.RequestedCapabilities, func(c cluster.VolumeCapability) bool { return cluster.IsMultiNode(c.AccessMode) }) {
		return nil, cluster.Errorf(cluster.CodeInvalid, "multi-node access modes and failover apply only to a shared volume: "+
			"remove them, or choose a share from `cluster storage class list` with -class")
	}
	return &want, nil
}

func describeClass(v *cluster.Volume) string {
	if v.StorageClass() == "" {
		return "the share " + v.Share.String()
	}
	return fmt.Sprintf("class %s", v.StorageClass())
}

func rejected(format string, args ...any) error {
	return cluster.Errorf(cluster.CodeRejected, format, args...)
}

// IsRegistered reports whether the volume is a user's own directory or share, whose files a deletion
// would leave. A node names the directory of a volume that it creates after its ID.
func IsRegistered(v *cluster.Volume) bool {
	return v.StorageClass() == "" || v.StorageClass() == cluster.ClassLocal && v.HostPath != "" && !strings.Contains(v.HostPath, v.ID.String())
}
