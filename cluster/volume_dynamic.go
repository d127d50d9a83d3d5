package cluster

import (
	"maps"
	"path"
	"slices"
	"strings"
	"time"
)

// Volume is a dynamic host volume: a directory on a node that the cluster created or registered for
// the jobs of a namespace. The replicated state records its node, and only that node has its
// content, unless the volume is replicated or shared.
type Volume struct {
	Namespace string
	ID        ID
	// Name is the source in a job's volume block. Several nodes can each have a volume with the
	// same name.
	Name string
	// PluginID is always [VolumeFolder].
	PluginID string
	NodePool string
	// NodeID is the node that has the volume. If a request omits it, a node is chosen by
	// constraints, pool and free space. Of a shared volume, it is the node that makes backups.
	NodeID      ID
	Constraints []Constraint

	RequestedCapacityMinBytes int64
	RequestedCapacityMaxBytes int64
	CapacityBytes             int64 // size limit; 0 means the whole disk
	RequestedCapabilities     []VolumeCapability
	// Parameters are the mode, uid and gid of the directory.
	Parameters map[string]string
	// RestoreTarget is set if the volume was created to receive a backup. Use IsRestoreTarget and
	// MarkRestoreTarget, which also handle the form of older releases.
	RestoreTarget bool `json:",omitempty"`
	// ReplicationSpec is nil for a local volume. In a request for an existing volume, nil changes nothing.
	ReplicationSpec *ReplicationSpec `json:",omitempty"`
	// Replication is the state of a replicated volume, or nil. Only servers set it.
	Replication *Replication `json:",omitempty"`
	// ConversionFailure is why the last conversion or ClassMove was canceled, or "". Only servers set it.
	ConversionFailure string `json:",omitempty"`

	// Class is the storage class that a request asks for, or "" for the default. Only a shared volume
	// stores it; see StorageClass.
	Class string `json:",omitempty"`
	// Share is the storage of a shared volume, or nil. A request with it registers the whole share.
	Share *Share `json:",omitempty"`
	// Failover applies to a shared volume. In a request, "" keeps it, or selects that of the class.
	Failover VolumeFailover `json:",omitempty"`
	// Sharing is the state of a shared volume, or nil. Only servers set it.
	Sharing *Sharing `json:",omitempty"`
	// ClassMove is the move to another storage class, or nil. Only servers set it.
	ClassMove *ClassMove `json:",omitempty"`

	HostPath string
	State    VolumeState
	// Move is the migration in progress, or nil.
	Move *VolumeMove `json:",omitempty"`
	// Backup is the status of the latest backups, or nil if none was attempted.
	Backup *VolumeBackup `json:",omitempty"`
	// BackupPolicy is the volume's own policy, or nil; see EffectiveBackupPolicy. It has its own route.
	BackupPolicy  *BackupPolicy  `json:",omitempty"`
	BackupHistory *BackupHistory `json:",omitempty"`

	CreateIndex uint64
	CreateTime  int64
	ModifyIndex uint64
	ModifyTime  int64
	// SettingsIndex is the last ModifyIndex that was not due to replication, sharing or a ClassMove. It is
	// 0 without those.
	SettingsIndex uint64 `json:",omitempty"`
}

// The entry of Volume.Parameters by which releases up to 0.3.0 recognize a restore target.
const (
	RestoreParameter      = "content"
	RestoreParameterValue = "backup"
)

// IsRestoreTarget reports whether the volume was created to receive a backup.
func (v *Volume) IsRestoreTarget() bool { return v.RestoreTarget || decodeRestoreTarget(v.Parameters) }

// MarkRestoreTarget makes the volume a restore target for all releases. It replaces Parameters with
// a copy.
func (v *Volume) MarkRestoreTarget() {
	parameters := map[string]string{}
	maps.Copy(parameters, v.Parameters)
	parameters[RestoreParameter] = RestoreParameterValue
	v.RestoreTarget, v.Parameters = true, parameters
}

// VolumeMove is the migration of a volume to another node. While NodeID is From, To copies the data
// and tasks keep writing. Then NodeID becomes To, and tasks start there once the rest is copied and
// the move is cleared. Until then From has the data, and the volume can move back.
type VolumeMove struct {
	From, To ID
	Since    int64 // unix nanoseconds
}

// VolumeStep is the target node's progress in a volume migration.
type VolumeStep string

// Migration steps.
const (
	VolumeLook VolumeStep = "look" // only query the volume's status
	VolumeTake VolumeStep = "take" // almost all data is copied: tasks should stop at the source and start here
	VolumeHave VolumeStep = "have" // all data is copied
)

// VolumeProgress is the progress of copying a volume.
type VolumeProgress struct {
	Bytes int64  // received so far
	Doing string // for display
	Fault string // the error that blocks it; it is retried
}

// Holder returns the node that has the volume's data; of a replicated volume, the primary.
func (v *Volume) Holder() ID {
	if v.Replication != nil {
		return v.Replication.Primary
	}
	if v.Move != nil {
		return v.Move.From
	}
	return v.NodeID
}

// AddReservedBytes adds the space that the volume reserves in the data directory of each node.
func (v *Volume) AddReservedBytes(byNode map[ID]int64) {
	size := max(v.RequestedCapacityMinBytes, v.CapacityBytes)
	if v.Replication == nil && v.Share == nil {
		byNode[v.NodeID] += size
	}
	for _, replica := range v.Replication.Stored() {
		if replica.Device == "" {
			byNode[replica.NodeID] += size
		}
	}
}

// Lost reports whether the volume was ready and the node with its data is down, was removed, or
// reports a [Volume.Failure]. holder is the node that Holder names, nil if the cluster no longer has it.
// A replicated volume is not lost while its secondary can take over, and a shared one only while its
// node cannot reach the share.
func (v *Volume) Lost(holder *Node) bool {
	if v.Share != nil {
		return v.State == VolumeReady && v.ShareFailure(holder) != nil && holder.Alive()
	}
	if v.Replication != nil && v.Replication.Secondary().CanTakeOver() {
		return false
	}
	return v.State == VolumeReady && (holder == nil || !holder.Alive() || v.Failure(holder) != nil)
}

// VolumeBackup is the status of a volume's backups.
type VolumeBackup struct {
	At    int64  // start of the newest successful backup, in unix nanoseconds; 0 if there is none
	Place string // its location
	Bytes int64  // its size
	// Failed is the time of the newest attempt if it failed, and otherwise 0. Fault is its error.
	Failed int64  `json:",omitempty"`
	Fault  string `json:",omitempty"`
	// Host is the host and the recipients of the newest successful backup. Only servers set it. It is
	// nil if they are unknown, or were recorded without typed fields.
	Host *BackupHost `json:",omitempty"`
	// Shrink is set while retention holds a backup because the volume has shrunk. In a node's report,
	// nil leaves it unchanged, and the zero value clears it.
	Shrink *BackupShrink `json:",omitempty"`
	// ShrinkDismissed is the At of the latest Shrink that a user has dismissed. No backup up to that
	// time is held. Only servers set it.
	ShrinkDismissed int64 `json:",omitempty"`
	// Disk is set in a node's report, and in BackupHistory.Newest.
	Disk BackupDisk `json:",omitempty"`
	// Pause is how long tasks were paused for the backup. It is set where Disk is.
	Pause time.Duration `json:",omitempty"`
}

// BackupShrink is the last large backup of a volume whose later backups are all less than half its size.
type BackupShrink struct {
	At          int64  // its start, in unix nanoseconds
	Place       string // its location
	Bytes       int64  // its size
	NewestBytes int64  // the size of the newest backup when the shrink was found
}

// VolumeFolder is the PluginID of volumes that are plain directories.
const VolumeFolder = "mkdir"

// VolumeCapability is an access mode that jobs may use for a volume.
type VolumeCapability struct {
	AttachmentMode string
	AccessMode     string
}

// VolumeState is the status of a volume.
type VolumeState string

// Volume states.
const (
	VolumePending     VolumeState = "pending"     // its node has not confirmed its creation
	VolumeReady       VolumeState = "ready"       // jobs can use it
	VolumeUnavailable VolumeState = "unavailable" // its node no longer has it, or is gone
	// VolumeOldCopy is the state of a VolumeCopy in listings. It is never stored.
	VolumeOldCopy VolumeState = "old-copy"
)

// Validate checks a request to create a volume.
func (v *Volume) Validate() error {
	check := &validator{job: &Job{}}
	name := v.Name
	if base, number, numbered := strings.Cut(strings.TrimSuffix(name, "]"), "["); numbered && strings.HasSuffix(name, "]") && onlyDigits(number) {
		name = base // the suffix that per_alloc adds
	}
	check.check(IsName(name, "-_."), "name", "a volume name must be 1 to %d letters, digits, dashes, dots and underscores, optionally followed by an index, as in \"data[0]\"", MaxNameLength)
	check.check(v.PluginID == "" || v.PluginID == VolumeFolder, "plugin_id", "unknown plugin %s; omit plugin_id, or use %q", quote(v.PluginID), VolumeFolder)
	check.check(v.RequestedCapacityMinBytes >= 0 && v.RequestedCapacityMaxBytes >= 0, "capacity_min", "capacity must not be negative")
	check.check(v.RequestedCapacityMaxBytes == 0 || v.RequestedCapacityMinBytes <= v.RequestedCapacityMaxBytes, "capacity_max", "must not be less than capacity_min")
	for i, c := range v.RequestedCapabilities {
		at := Path("").Index("capability", i)
		check.check(slices.Contains(accessModes, c.AccessMode), at.Field("access_mode"), "access_mode must be %s, got %s%s", oneOf(accessModes), quote(c.AccessMode), didYouMean(c.AccessMode, accessModes))
		check.check(c.AttachmentMode == "" || c.AttachmentMode == "file-system", at.Field("attachment_mode"), "attachment_mode must be \"file-system\", got %s", quote(c.AttachmentMode))
	}
	if spec := v.ReplicationSpec; spec != nil {
		check.check(spec.Replicas == 1 || spec.Replicas == 2, "replicas", "must be 2, or 1 for a local volume")
		check.check(spec.RebuildAfter >= 0, "rebuild_after", "must not be negative")
		check.check(len(spec.Devices) != 1, "devices", "specify a block device for each of at least two nodes")
		for _, node := range slices.Sorted(maps.Keys(spec.Devices)) {
			device := spec.Devices[node]
			check.check(isDevicePath(device), "devices", "%s is not a device path, such as /dev/disk/by-id/NAME", quote(device))
		}
	}
	check.sharedVolume(v)
	check.constraints("", v.Constraints, false)
	if len(check.problems) == 0 {
		return nil
	}
	return Errorf(CodeInvalid, "create volume %s: %s", quote(v.Name), check.problems.Lines())
}

func (v *validator) sharedVolume(volume *Volume) {
	v.check(volume.Class == "" || IsName(volume.Class, "-_"), "class", "a class name must be 1 to %d letters, digits, dashes and underscores", MaxNameLength)
	if err := volume.Failover.Validate(); err != nil {
		v.check(false, "failover", "%v", err)
	}
	if volume.Share == nil {
		return
	}
	if err := volume.Share.Validate(); err != nil {
		v.check(false, "share", "%v", err)
	}
	v.check(volume.Class == "" && volume.HostPath == "" && volume.ReplicationSpec == nil, "share", "cannot be combined with a class, a host_path or replicas")
}

func isDevicePath(text string) bool {
	return strings.HasPrefix(text, "/dev/") && path.Clean(text) == text && IsName(text, "/-_.:+@")
}

func onlyDigits(text string) bool {
	return text != "" && len(text) < 10 && strings.Trim(text, "0123456789") == "" && (text == "0" || text[0] != '0')
}

// AttributeDynamicVolumes marks nodes that support dynamic host volumes.
const AttributeDynamicVolumes = "host_volumes.made"

// VolumeClaim binds an allocation index of a job to the volume that it used first. While that
// volume is unavailable, the allocation waits. The claim survives stopping the job, and is removed
// when the job is purged, the volume is deleted, or a user deletes it.
type VolumeClaim struct {
	ID            ID
	Namespace     string
	JobID         string // for a periodic child job, the parent's ID
	TaskGroupName string
	Index         int32 // allocation index
	AllocID       ID    // the current or last user; not stored, but derived from the allocations
	VolumeName    string
	VolumeID      ID // zero for a volume from the agent configuration
	NodeID        ID // the volume's node; zero if VolumeID is set

	CreateIndex uint64
	ModifyIndex uint64
}

// Claimant returns the ID of the job that owns this job's volume claims. Periodic children use
// their parent's, so each launch continues with the same data.
func (j *Job) Claimant() string {
	if j.ParentID != "" && strings.HasPrefix(j.ID, j.ParentID+periodicSuffix) {
		return j.ParentID
	}
	return j.ID
}

// Uses reports whether the allocation requests the volume and, unless that is shared, is on its node.
func (a *Allocation) Uses(v *Volume) bool {
	g := a.Group()
	if g == nil || a.Namespace() != v.Namespace || a.NodeID != v.NodeID && v.Share == nil {
		return false
	}
	for _, request := range g.Volumes {
		if request.SourceFor(int(a.Index)) == v.Name {
			return true
		}
	}
	return false
}
