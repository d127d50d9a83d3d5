package cluster

import (
	"fmt"
	"slices"
	"strings"
)

// Volume is a folder of a node that the cluster made for the jobs of a namespace, or was told of. Which node has it stands in the state; what is in
// it, that node alone knows.
type Volume struct {
	Namespace string
	ID        ID
	// Name is what jobs call it: the source of their volume blocks. Nodes may each have one of a name.
	Name string
	// PluginID is how it was made: VolumeFolder.
	PluginID string
	NodePool string
	// NodeID is who has it. Empty in a request, it is chosen by the constraints, the pool and the room that there is.
	NodeID      ID
	Constraints []Constraint

	RequestedCapacityMinBytes int64
	RequestedCapacityMaxBytes int64
	CapacityBytes             int64 // what it may hold, 0 for all of its disk
	RequestedCapabilities     []VolumeCapability
	// Parameters are mode, uid and gid of the folder.
	Parameters map[string]string

	HostPath string
	State    VolumeState
	// Move is where it comes from and goes to, nil while it stays.
	Move *VolumeMove `json:",omitempty"`
	// Backup is what became of the newest attempts to back it up, nil if there was none.
	Backup *VolumeBackup `json:",omitempty"`

	CreateIndex uint64
	CreateTime  int64
	ModifyIndex uint64
	ModifyTime  int64
}

// VolumeMove is a volume on its way to another node. While NodeID is From, To copies what is there and tasks write on. Then NodeID is To: tasks begin
// there when the rest has come, which is said by there being no move any more. Until then From has the data, and may have the volume back.
type VolumeMove struct {
	From, To ID
	Since    int64 // in unix ns
}

// VolumeStep is how far a node has come with a volume that goes from one to another.
type VolumeStep string

// The steps.
const (
	VolumeLook VolumeStep = "look" // it only asks how the volume stands
	VolumeTake VolumeStep = "take" // it has nearly all: tasks that have the volume elsewhere are to end, and to begin here
	VolumeHave VolumeStep = "have" // it has all
)

// VolumeProgress is how far the copying of a volume is.
type VolumeProgress struct {
	Bytes int64  // that have come
	Doing string // for people
	Fault string // why it does not go on; it is tried again
}

// Holder is the node that has the volume's data.
func (v *Volume) Holder() ID {
	if v.Move != nil {
		return v.Move.From
	}
	return v.NodeID
}

// Lost reports whether the volume was ready and the node with its data is down or was removed.
// holder is the node that Holder names, nil if the cluster no longer has it.
func (v *Volume) Lost(holder *Node) bool {
	return v.State == VolumeReady && (holder == nil || !holder.Alive())
}

// VolumeBackup is what is known of a volume's backups.
type VolumeBackup struct {
	At    int64  // when the newest good one was begun, in unix ns; 0: there is none
	Place string // where that is
	Bytes int64  // how much it holds
	// Failed is when the newest attempt failed, 0 if it was good, and Fault why.
	Failed int64  `json:",omitempty"`
	Fault  string `json:",omitempty"`
}

// VolumeFolder is the PluginID of volumes that are plain folders.
const VolumeFolder = "mkdir"

// VolumeCapability is a way in which jobs may use a volume.
type VolumeCapability struct {
	AttachmentMode string
	AccessMode     string
}

// VolumeState is how far a volume is.
type VolumeState string

// The states of volumes.
const (
	VolumePending     VolumeState = "pending"     // its node has not said yet that it is there
	VolumeReady       VolumeState = "ready"       // jobs may use it
	VolumeUnavailable VolumeState = "unavailable" // its node does not have it any more, or is gone
	// VolumeOldCopy is the state of a VolumeCopy in listings. It is never stored.
	VolumeOldCopy VolumeState = "old-copy"
)

// Validate says what is wrong with a volume that somebody asks for.
func (v *Volume) Validate() error {
	check := &validator{job: &Job{}}
	name := v.Name
	if base, number, numbered := strings.Cut(strings.TrimSuffix(name, "]"), "["); numbered && strings.HasSuffix(name, "]") && onlyDigits(number) {
		name = base // as per_alloc asks for
	}
	check.check(IsName(name, "-_."), "name", "a volume name must be 1 to %d letters, digits, dashes, dots and underscores, optionally followed by an index, as in \"data[0]\"", MaxNameLength)
	check.check(v.PluginID == "" || v.PluginID == VolumeFolder, "plugin_id", "unknown plugin %s; omit plugin_id, or use %q", quote(v.PluginID), VolumeFolder)
	check.check(v.RequestedCapacityMinBytes >= 0 && v.RequestedCapacityMaxBytes >= 0, "capacity_min", "capacity must not be negative")
	check.check(v.RequestedCapacityMaxBytes == 0 || v.RequestedCapacityMinBytes <= v.RequestedCapacityMaxBytes, "capacity_max", "must not be less than capacity_min")
	for i, c := range v.RequestedCapabilities {
		at := Path("").Index("capability", i)
		check.check(slices.Contains(hostAccessModes, c.AccessMode), at.Field("access_mode"), "access_mode must be %s, got %s%s", oneOf(hostAccessModes), quote(c.AccessMode), didYouMean(c.AccessMode, hostAccessModes))
		check.check(c.AttachmentMode == "" || c.AttachmentMode == "file-system", at.Field("attachment_mode"), "attachment_mode must be \"file-system\", got %s", quote(c.AttachmentMode))
	}
	check.constraints("", v.Constraints, false)
	if len(check.problems) == 0 {
		return nil
	}
	return Errorf(CodeInvalid, "create volume %s: %s", quote(v.Name), check.problems.Lines())
}

func onlyDigits(text string) bool {
	return text != "" && len(text) < 10 && strings.Trim(text, "0123456789") == "" && (text == "0" || text[0] != '0')
}

// AttributeMadeVolumes is the attribute of nodes that make volumes when they are told to, and give them to tasks.
const AttributeMadeVolumes = "host_volumes.made"

// VolumeClaim binds an instance of a job to the data that it used first. Where that is not to be had, the instance waits for it. It stays
// while the job is stopped, and goes when the job is purged, with the volume, or when somebody deletes it.
type VolumeClaim struct {
	ID            ID
	Namespace     string
	JobID         string // of a periodic job's launches: the periodic job's
	TaskGroupName string
	Index         int32 // of the instance
	AllocID       ID    // that has it, or had it last; zero in the state, which has it from the allocations
	VolumeName    string
	VolumeID      ID // zero: it stands in the configuration of the node
	NodeID        ID // who has it; zero where VolumeID says that

	CreateIndex uint64
	ModifyIndex uint64
}

// Claimant is the ID of the job to which claims of the job's instances belong: launches by the clock go on with the data of those before.
func (j *Job) Claimant() string {
	if j.ParentID != "" && strings.HasPrefix(j.ID, j.ParentID+periodicSuffix) {
		return j.ParentID
	}
	return j.ID
}

// Alone reports whether all who may write to the volume are to have it to themselves.
func (v *Volume) Alone() bool {
	for _, c := range v.RequestedCapabilities {
		if c.AccessMode == "single-node-multi-writer" {
			return false
		}
	}
	return len(v.RequestedCapabilities) > 0
}

// Refuses is why a job may not use the volume as it asks to, "" if it may. Who only reads always may, and who says nothing does as the volume says.
func (v *Volume) Refuses(r *VolumeRequest) string {
	var modes []string
	for _, c := range v.RequestedCapabilities {
		modes = append(modes, c.AccessMode)
	}
	writes := slices.ContainsFunc(modes, func(mode string) bool { return mode != "single-node-reader-only" })
	switch {
	case len(modes) == 0 || r.ReadOnly || slices.Contains(modes, r.AccessMode) || r.AccessMode == "" && writes:
		return ""
	case !writes:
		return fmt.Sprintf("host volume %q is read-only, but the group requests write access: set read_only = true", v.Name)
	default:
		return fmt.Sprintf("host volume %q was created with access_mode %s, but the group requests %s", v.Name, strings.Join(modes, ", "), r.AccessMode)
	}
}

// Uses reports whether the allocation's tasks may mount the volume, on its node.
func (a *Allocation) Uses(v *Volume) bool {
	g := a.Group()
	if g == nil || a.Namespace() != v.Namespace || a.NodeID != v.NodeID {
		return false
	}
	for _, request := range g.Volumes {
		if request.Of(int(a.Index)) == v.Name {
			return true
		}
	}
	return false
}
