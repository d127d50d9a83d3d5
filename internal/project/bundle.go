// Package project describes an application of several jobs, whatever format it is written in.
//
// A [Source] translates files into a [Bundle]. Package deploy compares that with a cluster, which
// gives a [Plan], and applies it. Decisions that outlive one run are kept in a [Record]. This package
// has those values and the pure decisions about them.
//
// Package jobspec/compose exports some of these types, so their released members must stay.
package project

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// The keys in a job's meta block. Projects of all formats use them.
const (
	MetaProject  = cluster.MetaComposeProject
	MetaRevision = "compose_revision"        // changes when only a variable or a volume's content has changed
	MetaOneOff   = cluster.MetaComposeOneOff // set in the job of Bundle.OneOff
	MetaHookOf   = "compose_hook_of"         // in the job of a pre_start hook: the ID of its service's job
)

// JobFileSuffix follows the job ID in the name of a job file.
const JobFileSuffix = ".nomad.hcl"

// SeedFile is the name, inside its volume, of a single file that a service mounts writable.
const SeedFile = "file"

// PathVolumeMode is the mode of a volume that replaces a path. Docker creates the missing source of a
// bind mount with it.
const PathVolumeMode = "0755"

// Source is a project in some format.
type Source interface {
	// Translate returns equal bundles for equal records, and does not modify the record. Jobs must
	// carry MetaProject, and reflect the record's nodes, images, revisions, secret versions and kinds
	// of volumes. Those must not change which jobs there are.
	Translate(Record) *Bundle
	// Explain takes a problem that was found in a translated job. It adds the position in the files,
	// and advice in the terms of the format.
	Explain(Problem) Problem
}

// Bundle is a translated project. It has secret values.
type Bundle struct {
	Jobs []*Job // dependencies first
	// OneOff is a batch job that runs once, or nil. With one, a deployment only prepares for it: it
	// starts the dependencies that do not run, and updates nothing.
	OneOff *Job
	// Declared has the IDs of all jobs that the files define, including inactive ones.
	Declared []string
	Volumes  map[string]*Volume     // by name
	Images   map[string]ImageSource // by service; the images of other services are not pinned
	Record   Record                 // the one that was translated, with the new decisions
	Problems []Problem
	// InactiveImages has the ImageSource.Name of the services that the files define, but do not enable.
	InactiveImages []string
	// BindSources has the sources of the bind mounts of all services, including inactive ones.
	BindSources []string
	// NativeVolumes names the volumes with driver options that need no Docker Engine, including those
	// that Record.EngineVolumes keeps there.
	NativeVolumes []string
	// DefaultName is the name of the project unless the user chooses one. It is "" for a format whose
	// translation ignores Record.Copy.
	DefaultName string
	// ExternalNetworks has the networks that the project does not own, in lowercase.
	ExternalNetworks []string
}

// Job returns the job that runs the service, or nil.
func (b *Bundle) Job(service string) *Job {
	if i := slices.IndexFunc(b.Jobs, func(j *Job) bool { return slices.Contains(j.Services, service) }); i >= 0 {
		return b.Jobs[i]
	}
	return nil
}

// JobID returns the ID of the job that a service names.
func JobID(project, service string) string { return project + "-" + service }

// ServiceName is the inverse of JobID. It returns other IDs unchanged.
func ServiceName(project, jobID string) string { return strings.TrimPrefix(jobID, JobID(project, "")) }

// The values of Dependency.Condition.
const (
	ConditionStarted   = "service_started"
	ConditionHealthy   = "service_healthy"
	ConditionCompleted = "service_completed_successfully"
)

// Job is a job of a project, with everything that must exist before it is submitted.
type Job struct {
	ID       string
	Services []string // the names of its tasks, in any group; messages name the job after the first
	HCL      []byte
	IsJSON   bool // HCL has the job in the API's JSON instead
	// DependsOn lists services of other jobs.
	DependsOn []Dependency

	// Variable is the path of the job's secrets, and Items are its content.
	Variable string
	Items    map[string]Item

	// FilesImage is the name of the pushed image that must hold Files, or "" if there are none.
	FilesImage string
	Files      []ShippedFile

	Volumes      []string // names
	Unbound      []string // those of Volumes that it can use from any node, whatever other jobs do
	HostPaths    []string // those that tie the job to Record.Node
	DockerSocket string   // the service that mounts it, or ""
	Hosts        []string // the host names of its ingress routes
	// ContainerNames has the names that the files give to its containers.
	ContainerNames []string

	Locality     Locality
	MemoryLimits []string // the services that set a memory limit, but no reservation

	// OptionalLevel is the feature level of the settings that the job has only if Record.FeatureLevels
	// allows them, or 0. ImageVolumes are the VOLUME paths that it does not keep until then.
	OptionalLevel int
	ImageVolumes  []string
	// UsesLevel3 means that the job gets further settings if Record.Level3 lists it: the backoff of its
	// restarts and, for a Kubernetes workload, the rules of pods.
	UsesLevel3 bool

	// Pods, if it is set, makes the job one service, whose only name is its ID. Its allocations are then
	// assessed as a whole, and Images replaces Bundle.Images.
	Pods   PodGoal
	Images []ImageSource
	// ReplicaVolumes has those of Unbound that belong to one replica, by its index. Replicas get
	// different nodes for them if possible.
	ReplicaVolumes [][]string
}

// PodGoal is what a deployment waits for in a job's allocations.
type PodGoal string

// The goals.
const (
	PodsReady     PodGoal = "ready" // or completed
	PodsCompleted PodGoal = "completed"
)

// BoundVolumes returns the volumes that tie the job to one node: that of their data, or of their writers.
func (j *Job) BoundVolumes() []string {
	return slices.DeleteFunc(slices.Clone(j.Volumes), func(name string) bool { return slices.Contains(j.Unbound, name) })
}

// Dependency is a service that must meet a condition before a job is submitted.
type Dependency struct {
	Service   string
	Condition string // one of the Condition constants
	Restart   bool   // an update of the dependency restarts the dependent
	Optional  bool
	Hook      bool // it is a part of the dependent, and is always deployed with it
}

// Item is a secret value.
type Item struct {
	Value    string
	File     string // the local file that Value is a copy of, or ""
	Literal  bool   // the project's files contain Value, so it is not a secret
	Base64   bool   // Value is encoded, because it is not text
	External bool   // the user stores it; Value is empty
	Live     bool   // running tasks get a new value in a file, so it needs no restart and no new key
}

// ShippedFile is a local file or directory, and its name in Job.FilesImage.
type ShippedFile struct{ Path, Name string }

// Volume is a cluster volume that the project uses.
type Volume struct {
	Name      string
	External  bool
	Path      string         // the bind mount that it replaces, a key of Record.Paths; or ""
	Directory *NodeDirectory `json:",omitempty"` // set if it is an existing directory, which has no Path
	Subpaths  []string       // the parts of Path that services mount on their own

	Backup      *cluster.BackupPolicy `json:",omitempty"` // nil if the files set none
	Replication *Replication          `json:",omitempty"` // likewise

	// These are zero unless the files set them. Share and Class exclude each other.
	Share    *Share                 `json:",omitempty"`
	Class    string                 `json:",omitempty"`
	Access   string                 `json:",omitempty"` // an access mode
	Failover cluster.VolumeFailover `json:",omitempty"`

	// Size is the capacity in bytes that a new volume gets if its class is replicated, or 0.
	Size int64 `json:",omitempty"`
	// Mode is the mode of a new volume's directory, such as 0777; "" means the default.
	Mode string `json:",omitempty"`
}

// FileKind is what a local path refers to.
type FileKind string

// The kinds of files.
const (
	Missing   FileKind = ""
	File      FileKind = "file"
	Directory FileKind = "directory"
)

// DisplayPath returns the source of a bind mount as users write it.
func DisplayPath(source string) string {
	if strings.HasPrefix(source, "/") || strings.HasPrefix(source, "~") ||
		source == "." || source == ".." || strings.HasPrefix(source, "../") {
		return source
	}
	return "./" + source
}
