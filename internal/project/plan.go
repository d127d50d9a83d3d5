// This file defines the plans for deploying and for removing a project.

package project

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// Request selects what to deploy, and how.
type Request struct {
	Origin               Origin
	Services             []string   `json:",omitempty"` // none means all
	NoDependencies       bool       `json:",omitempty"`
	RemoveOrphans        bool       `json:",omitempty"`
	Recreate             bool       `json:",omitempty"` // restart Services even if they are unchanged
	RecreateDependencies bool       `json:",omitempty"` // likewise, for the services that they depend on
	NoRecreate           bool       `json:",omitempty"` // replace no container that runs, whatever has changed
	Rerun                bool       `json:",omitempty"` // run the services again that have completed
	NoStart              bool       `json:",omitempty"` // register the changed jobs as stopped
	FromDocker           bool       `json:",omitempty"` // stop the project in Docker Engine, and copy its volumes
	Reseed               bool       `json:",omitempty"` // copy changed local files into their volumes again
	Rebuild              bool       `json:",omitempty"` // build images even if the cluster has them
	Pull                 bool       `json:",omitempty"` // look up the tags that are pinned, too
	Node                 cluster.ID `json:",omitzero"`  // for host paths and new volumes; zero means any

	// Unattended is for a deployment that no person watches:
	//   - Stopped jobs, and those that depend on them, stay as they are.
	//   - Only Pull and Rebuild renew an image whose name and ImageSource.Inputs are unchanged.
	//   - An image that cannot be looked up is an error.
	//   - Removing all jobs needs a confirmation.
	//   - An unchanged service that has failed since its deployment is not restarted. Its health matters only
	//     to the changed jobs that depend on it.
	Unattended bool `json:",omitempty"`
	// MissingOptIns are those that the project of a run does not have. Volumes and builds that need one are refused.
	MissingOptIns []string `json:",omitempty"`
	// KeepStateful keeps the servers from rolling back the jobs that write to a volume; see
	// Record.NoAutoRevert.
	KeepStateful bool `json:",omitempty"`
}

// Basis is what all plans depend on.
type Basis struct {
	Project, Namespace string
	// RecordDigest identifies the stored record. The index of its variable would not do, because taking
	// the project's lock changes it.
	RecordDigest string
	// JobIndexes has the JobModifyIndex of each job in the plan, or 0 if the job must not exist.
	JobIndexes map[string]uint64
	// VolumeIDs has the ID of each volume in the plan by name, or zero if the volume must not exist.
	VolumeIDs     map[string]cluster.ID
	Confirmations []Confirmation `json:",omitempty"`
}

// Confirmation is a question to which a person must agree before a plan is applied.
type Confirmation struct {
	Kind     ConfirmationKind
	Question string
}

// ConfirmationKind is the risk that a Confirmation is about.
type ConfirmationKind string

// The kinds of confirmations.
const (
	ConfirmOrigin        ConfirmationKind = "origin"         // it may be another project of the same name
	ConfirmNode          ConfirmationKind = "node"           // host paths move without their data
	ConfirmPathToVolume  ConfirmationKind = "path-to-volume" // a volume replaces a host path without its data
	ConfirmOverwrite     ConfirmationKind = "overwrite"      // local files replace what containers wrote
	ConfirmDeleteFiles   ConfirmationKind = "delete-files"   // files that were deleted locally leave their volume
	ConfirmSeparateCopy  ConfirmationKind = "separate-copy"  // another volume has newer data from the same files
	ConfirmSharedData    ConfirmationKind = "shared-data"    // it can change the data of another deployment of its files
	ConfirmDocker        ConfirmationKind = "docker"         // Docker Engine keeps data of the project, or writes to it
	ConfirmEngineVolume  ConfirmationKind = "engine-volume"  // a volume leaves Docker Engine
	ConfirmDeleteVolumes ConfirmationKind = "delete-volumes"
	ConfirmRemoveAll     ConfirmationKind = "remove-all" // no deployed job is in the files
)

// ConfirmRemovalOf returns the question before all jobs of a project are pruned.
func ConfirmRemovalOf(ids []string) Confirmation {
	return Confirmation{ConfirmRemoveAll, fmt.Sprintf("The files define none of the deployed jobs (%s). Remove them all? Their volumes are kept.",
		strings.Join(ids, ", "))}
}

// Plan has the steps of a deployment. It can be stored as JSON, and has no secret values or file
// contents, so applying it also needs its Source.
type Plan struct {
	Basis
	Request  Request
	Warnings []Problem `json:",omitempty"`

	// Builds come first. Only a build shows whether its image has changed, so the actions in Jobs are
	// decided again afterwards.
	Builds []ImageSource `json:",omitempty"`
	// Record is stored before the remaining steps, so that a later run keeps its decisions.
	Record  Record
	Volumes []VolumeStep `json:",omitempty"` // all that Jobs use, sorted by name
	// DockerContainers are stopped before files are copied; see Request.FromDocker.
	DockerContainers []DockerContainer `json:",omitempty"`
	Remove           []string          `json:",omitempty"` // the IDs of orphans
	Jobs             []JobStep         // dependencies first
	Prune            bool              `json:",omitempty"` // finally, remove the pushed images that no job needs

	Pins        []PinStep  `json:",omitempty"`
	KeptOrphans []string   `json:",omitempty"` // job IDs
	NewNode     bool       `json:",omitempty"` // this plan has chosen Record.Node
	ImageNode   cluster.ID `json:",omitzero"`  // a node that will run a job, to ask about images

	// Stopped has the IDs of the jobs that a person has stopped, with Request.Unattended. Held has the selected
	// jobs that are therefore not in Jobs.
	Stopped []string  `json:",omitempty"`
	Held    []HeldJob `json:",omitempty"`
	// AllStopped means that Stopped is not empty, and that no job of the project runs.
	AllStopped bool `json:",omitempty"`
	// ChangedPaths differ from what was copied into their volumes, and are not copied again.
	ChangedPaths []string `json:",omitempty"`
}

// HeldJob is a job that stays as it is, because it or another job is stopped; see Bundle.Hold.
type HeldJob struct {
	ID, Stopped string // job IDs
}

// VolumeStep creates a volume, copies files into it and changes its settings, each if needed.
type VolumeStep struct {
	Name      string
	Path      string        `json:",omitempty"` // see Volume.Path
	CreateOn  cluster.ID    `json:",omitzero"`  // the node; zero if the volume exists, is external or is shared
	NodeName  string        `json:",omitempty"` // of CreateOn
	ImportDir string        `json:",omitempty"` // the directory of the volume in Record.Imports, if it is still to be copied
	HostPath  string        `json:",omitempty"` // the directory to register instead of creating one
	Seed      *Seed         `json:",omitempty"`
	Backup    *BackupChange `json:",omitempty"`

	Replication *ReplicationChange `json:",omitempty"`

	Class   string         `json:",omitempty"` // of a new volume
	Sharing *SharingChange `json:",omitempty"`
	// NoteCredentials stores what identifies the share's credentials, so that a later run notices a change.
	NoteCredentials bool `json:",omitempty"`
}

// IsNew reports whether the step creates or registers the volume.
func (v VolumeStep) IsNew() bool { return !v.CreateOn.IsZero() || v.Sharing != nil && v.Sharing.New }

func (v VolumeStep) hasChanges() bool {
	return v.Seed != nil || v.ImportDir != "" || v.Backup != nil || v.Replication != nil || v.Sharing != nil
}

// BackupChange replaces a volume's own backup policy. nil stands for no policy.
type BackupChange struct {
	From, To *cluster.BackupPolicy
}

// Seed is a copy of local files into a volume.
type Seed struct {
	Files []string `json:",omitempty"` // their names in the volume; none if the local path is missing
	Again bool     `json:",omitempty"` // the volume has been in use, so its jobs stop first
	// Discarded has those of Files that containers have changed. Deleted has those that are removed, because
	// they were deleted locally. Each needs a confirmation.
	Discarded, Deleted []string `json:",omitempty"`
}

// maxFilesShown limits the names in a message about changed files.
const maxFilesShown = 8

// String lists the first files.
func (s Seed) String() string {
	if len(s.Files) == 1 && (s.Files[0] == "." || s.Files[0] == SeedFile) {
		return "all of it"
	}
	if more := len(s.Files) - maxFilesShown; more > 0 {
		return fmt.Sprintf("%s, and %d more", strings.Join(s.Files[:maxFilesShown], ", "), more)
	}
	return strings.Join(s.Files, ", ")
}

// JobStep is what a deployment does with a job.
type JobStep struct {
	ID       string
	Services []string
	Action   Action
	Restart  Restart `json:",omitzero"`
	OneOff   bool    `json:",omitempty"` // the caller submits it afterwards
	Outdated bool    `json:",omitempty"` // it has changed, but Request.NoRecreate keeps it as it is
	Settled  bool    `json:",omitempty"` // it is unchanged, and its last change is complete
	// Degraded means that the job already has pods without a node. It is awaited only if its pods are replaced.
	Degraded bool `json:",omitempty"`

	Digest        string // of Job.HCL
	VariableIndex uint64 `json:",omitempty"` // the expected ModifyIndex of Job.Variable

	// These also apply to an unchanged job, for which they complete an interrupted run.
	PushFiles    bool `json:",omitempty"` // the cluster lacks Job.FilesImage
	StoreSecrets bool `json:",omitempty"`
	AwaitRollout bool `json:",omitempty"` // only allocations of the newest version count as healthy
	PruneSecrets bool `json:",omitempty"` // once it is healthy, remove the items that no kept version uses

	// These describe the step.
	Type       string // of the job
	IsTemplate bool   `json:",omitempty"` // it is periodic or parameterized
	Schedule   string `json:",omitempty"` // see DescribeSchedule
	Groups     []GroupChange
	Nodes      []string         `json:",omitempty"` // names
	HostPaths  []string         `json:",omitempty"`
	Hosts      []string         `json:",omitempty"`
	Diff       *cluster.JobDiff `json:",omitempty"` // with ActionUpdate
}

// GroupChange describes what happens to the allocations of a group.
type GroupChange struct {
	Name      string
	Count     int
	Replaced  bool `json:",omitempty"`
	StopFirst bool `json:",omitempty"` // an allocation stops before its replacement starts
}

// HasChanges reports whether the plan changes a job, or a volume's content or settings.
// Builds do not count.
func (p *Plan) HasChanges() bool {
	return len(p.Remove)+len(p.DockerContainers) > 0 ||
		slices.ContainsFunc(p.Volumes, VolumeStep.hasChanges) ||
		slices.ContainsFunc(p.Jobs, func(j JobStep) bool { return j.Action != ActionNone })
}

// Writes reports whether applying the plan writes anything to the cluster.
func (p *Plan) Writes() bool {
	return len(p.Builds)+len(p.Remove)+len(p.DockerContainers) > 0 || p.Prune || p.Record.Digest() != p.RecordDigest ||
		slices.ContainsFunc(p.Volumes, func(v VolumeStep) bool { return v.hasChanges() || v.IsNew() || v.NoteCredentials }) ||
		slices.ContainsFunc(p.Jobs, func(j JobStep) bool {
			return j.PushFiles || !j.OneOff && (j.Action != ActionNone || j.StoreSecrets || j.PruneSecrets)
		})
}

// Removal is the plan for removing a project or some of its jobs. It can be stored as JSON.
type Removal struct {
	Basis
	Jobs []string `json:",omitempty"` // IDs
	// Collected lists the jobs that no longer exist, and whose secrets or routes remain.
	Collected   []string `json:",omitempty"`
	Volumes     []string `json:",omitempty"` // to delete, with their data unless they are Shares or Directories
	Shares      []string `json:",omitempty"` // those of Volumes that are registered shares, whose files stay
	Directories []string `json:",omitempty"` // those that are registered directories, whose files stay too
	// Deleted lists the volumes that only leave the record: they are gone, or are another's shares.
	Deleted []string `json:",omitempty"`
	// AnonymousOf lists the jobs whose anonymous volumes are deleted.
	AnonymousOf []string `json:",omitempty"`
	// Forget also deletes the record, unless a job remains or the record still locates data.
	Forget bool `json:",omitempty"`
}

// Digest identifies a text that has no secrets.
func Digest(text []byte) string { return fmt.Sprintf("%x", sha256.Sum256(text)) }
