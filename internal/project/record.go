// This file defines what is remembered about a project between runs.

package project

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// The formats of a Record. A version refuses those that are later than its own, so Record.Encode uses
// the lowest that is safe.
const (
	inPlaceFormat = 2 // version 0.3.0 would start services on the wrong data
	copyFormat    = 3 // version 0.4.0 would drop Copy, and claim the original's host names and networks

	recordFormat = copyFormat // the newest that this version understands
)

// Record holds the decisions about a project that later runs must keep, also after `down` and from
// another checkout. It has no secrets.
type Record struct {
	Format int
	// Dir and OriginKind are the Origin of the last deployment.
	Dir        string     `json:",omitempty"`
	OriginKind OriginKind `json:",omitempty"`

	Home string `json:",omitempty"` // what ~ stands for in host paths

	// Node has the project's host paths. It is zero until a service uses one.
	Node     cluster.ID `json:",omitzero"`
	NodeName string     `json:",omitempty"`

	Paths   map[string]Path `json:",omitempty"` // by the source of a bind mount
	Volumes []string        `json:",omitempty"` // those that the project created, and may delete
	// InPlace means that further paths stay in place. Directories has the volumes of such paths, by name.
	InPlace     bool                     `json:",omitempty"`
	Directories map[string]NodeDirectory `json:",omitempty"`
	// Imports has, by name, the volumes that are filled from Docker Engine.
	Imports map[string]Import `json:",omitempty"`
	// BackupPolicies lists the volumes whose backup policy the project has set, and may remove.
	BackupPolicies []string `json:",omitempty"`
	// Shared has the access mode of each volume that is or will be shared, or "" if it has none.
	Shared map[string]string `json:",omitempty"`
	// WriterNodes has, by job ID, the preferred node of a job that writes to a shared volume beside others.
	WriterNodes map[string]cluster.ID `json:",omitempty"`
	// Pins has the nodes of the jobs that need a particular host, by Locality.Service.
	Pins map[string]Pin `json:",omitempty"`
	// UnreservedLimits lists the services of Job.MemoryLimits that do not reserve their limit.
	UnreservedLimits []string `json:",omitempty"`
	// FeatureLevels has, by job ID, the feature level up to which a job gets the settings that it could
	// also run without; see Job.OptionalLevel. An entry stays while the job may have anonymous volumes.
	FeatureLevels map[string]int `json:",omitempty"`
	// Level3 lists the jobs that get their optional settings of feature level 3; see Job.UsesLevel3.
	Level3 []string `json:",omitempty"`
	// LANAddresses has the macvlan addresses that were taken from a range, by NETWORK/SERVICE.
	LANAddresses map[string]string `json:",omitempty"`
	// EngineVolumes lists the Bundle.NativeVolumes that deployed jobs have in Docker Engine, and keep there.
	EngineVolumes []string `json:",omitempty"`

	Images map[string]Image `json:",omitempty"` // by ImageSource.Name
	Pushed []string         `json:",omitempty"` // the images that the project pushed
	// BuildInputs has the ImageSource.Inputs of those of Pushed that were built with some.
	BuildInputs map[string]string `json:",omitempty"`

	// WithSecrets lists the jobs that have a variable, which outlives a job that is garbage collected.
	WithSecrets []string `json:",omitempty"`
	// SecretVersions counts the changes to each job's secret values. It is part of the items' keys, so
	// that a job that is rolled back gets its own values.
	SecretVersions map[string]int `json:",omitempty"`
	// HighestSecretVersions has the numbers that a rollback has lowered; see NextSecretVersion.
	HighestSecretVersions map[string]int `json:",omitempty"`

	// Stops has, by job ID, the last version with which the engine has stopped a job; see HasStopped.
	Stops map[string]JobVersion `json:",omitempty"`
	// NoAutoRevert lists the jobs that are registered without the auto_revert of their files. An entry
	// changes only together with its job, so all kinds of deployments agree about an unchanged job.
	NoAutoRevert []string `json:",omitempty"`

	// Routes has the ingress routes of Compose services, by job ID. They respond with status 503, and keep
	// their host names, before the job is registered and after it is purged.
	Routes map[string][]ServiceRoutes `json:",omitempty"`

	// Copy keeps the project apart from other deployments of its files.
	Copy Copy `json:",omitzero"`

	UseIngress bool                `json:",omitempty"` // the ingress replaces the project's own proxy
	Revisions  map[string]int      `json:",omitempty"` // by job ID; see MetaRevision
	DependsOn  map[string][]string `json:",omitempty"` // job IDs, by job ID
	// Dependencies has the conditions of DependsOn, by job ID. A job that version 0.3.0 deployed has no
	// entry until it changes.
	Dependencies map[string][]Dependency `json:",omitempty"`
}

// JobVersion identifies a version of a job. CreateIndex tells apart jobs of the same ID.
type JobVersion struct{ Version, CreateIndex uint64 }

// Origin is where a project's files come from. It tells apart projects that have the same name.
type Origin struct {
	Kind     OriginKind
	Location string // a path, a URL or a user's name; "" if the origin is unknown
}

// OriginKind is the kind of an Origin.
type OriginKind string

// The kinds of origins.
const (
	FromDirectory  OriginKind = ""
	FromRepository OriginKind = "repository"
	FromUpload     OriginKind = "upload"
)

func (k OriginKind) String() string { return cmp.Or(string(k), "directory") }

// Origin returns where the project was last deployed from.
func (r Record) Origin() Origin { return Origin{r.OriginKind, r.Dir} }

// Path is what a bind mount became.
type Path struct {
	Storage Storage
	Kind    FileKind `json:",omitempty"` // of the local path, at the time of the decision
	Volume  string   `json:",omitempty"`
	Name    string   `json:",omitempty"` // of a file that is in place, in the directory of its volume
	// WasInPlace means that services use the path itself until the volume is seeded.
	WasInPlace bool `json:",omitempty"`

	// Seeded is set once the volume has its initial content. Stamp and Owners identify that content
	// without reading it. Hash does so exactly, if it has too many files for a manifest.
	Seeded bool   `json:",omitempty"`
	Hash   string `json:",omitempty"`
	Stamp  string `json:",omitempty"`
	Owners string `json:",omitempty"`
	// CopiedFrom is the absolute path of that content. It is "" for a copy by version 0.3.0.
	CopiedFrom string `json:",omitempty"`
	// Mounted is the volume's Subpaths at the last deployment.
	Mounted []string `json:",omitempty"`
}

// NodeDirectory is an existing directory that is registered as a volume.
type NodeDirectory struct {
	Node cluster.ID
	Path string
}

// Storage is where the files of a bind mount are.
type Storage string

// The kinds of storage.
const (
	InVolume Storage = "volume"
	Shipped  Storage = "shipped" // in a pushed image
	OnHost   Storage = "host"
	InPlace  Storage = "in-place" // in a directory of a node, which is registered as a volume
)

// Image is an image name, resolved at some time.
type Image struct {
	Reference string   // what the job uses
	Content   string   `json:",omitempty"` // identifies a pushed image, which Reference names by its tag
	Volumes   []string `json:",omitempty"` // the image's VOLUME paths
	Ports     []string `json:",omitempty"` // its EXPOSE ports, such as 80/tcp
	Env       []string `json:",omitempty"` // the names of its environment variables
}

// RecordPath returns the path of the variable that stores a project's record.
func RecordPath(project string) string { return "compose/" + cluster.VariablePath(project) }

// RecordItem is the item of that variable with the record's JSON.
const RecordItem = "record"

// DecodeRecord parses the JSON of a record.
func DecodeRecord(text string) (Record, error) {
	var r Record
	if err := json.Unmarshal([]byte(text), &r); err != nil {
		return r, err
	}
	if r.Format > recordFormat {
		return r, fmt.Errorf("a newer version wrote it (format %d): upgrade this CLI", r.Format)
	}
	return r.Clone(), nil
}

// Encode returns the JSON of the record.
func (r Record) Encode() string {
	importing := slices.ContainsFunc(slices.Collect(maps.Values(r.Imports)), func(i Import) bool { return !i.Done })
	switch {
	case !r.Copy.IsZero():
		r.Format = copyFormat
	case r.InPlace || len(r.Directories) > 0 || importing:
		r.Format = inPlaceFormat
	default:
		r.Format = 1
	}
	text, _ := json.Marshal(r) // none of its types can fail
	return string(text)
}

// Digest identifies the content of the record.
func (r Record) Digest() string { return Digest([]byte(r.Encode())) }

// NotePushed records an image as the project's newest.
func (r *Record) NotePushed(name string) { r.Pushed = append(without(r.Pushed, name), name) }

// ForgetPushed removes an image that is no longer stored.
func (r *Record) ForgetPushed(name string) {
	r.Pushed = without(r.Pushed, name)
	delete(r.BuildInputs, name)
}

// ForgetJob removes the entries of a job.
func (r *Record) ForgetJob(id string) {
	delete(r.DependsOn, id)
	delete(r.Dependencies, id)
	delete(r.Revisions, id)
	delete(r.WriterNodes, id)
	delete(r.SecretVersions, id)
	delete(r.HighestSecretVersions, id)
	delete(r.Stops, id)
	delete(r.Routes, id)
	r.WithSecrets, r.NoAutoRevert = without(r.WithSecrets, id), without(r.NoAutoRevert, id)
	r.SetLevel3(id, false)
}

// SetLevel3 adds the job to Level3, or removes it.
func (r *Record) SetLevel3(id string, listed bool) {
	if !listed {
		r.Level3 = without(r.Level3, id)
	} else if !slices.Contains(r.Level3, id) {
		r.Level3 = append(r.Level3, id)
	}
}

// ForgetVolume removes a volume, and the path that it replaces.
func (r *Record) ForgetVolume(name string) {
	r.Volumes = without(r.Volumes, name)
	r.ForgetBackupPolicy(name)
	delete(r.Shared, name)
	delete(r.Directories, name)
	delete(r.Imports, name)
	maps.DeleteFunc(r.Paths, func(_ string, p Path) bool { return p.Volume == name })
}

// LocatesData reports whether the record knows where data is, or may be: in volumes, in host paths, or on
// the devices of a node.
func (r Record) LocatesData() bool {
	inPaths := slices.ContainsFunc(slices.Collect(maps.Values(r.Paths)), func(p Path) bool { return p.Storage != Shipped })
	return inPaths || !r.Node.IsZero() ||
		len(r.Volumes)+len(r.Directories)+len(r.Shared)+len(r.Imports)+len(r.EngineVolumes)+len(r.Pins)+len(r.FeatureLevels) > 0
}

// HasLeftovers reports whether the record lists secrets, routes or images that a removal has yet to delete.
func (r Record) HasLeftovers() bool { return len(r.WithSecrets)+len(r.Routes)+len(r.Pushed) > 0 }

// UnusedDirectories returns the registered volumes in which no path stays any longer, sorted.
func (r Record) UnusedDirectories() []string {
	unused := maps.Clone(r.Directories)
	for _, p := range r.Paths {
		delete(unused, p.Volume)
	}
	return slices.Sorted(maps.Keys(unused))
}

// ForgetBackupPolicy records that the volume's backup policy is not the project's.
func (r *Record) ForgetBackupPolicy(name string) { r.BackupPolicies = without(r.BackupPolicies, name) }

func without(list []string, item string) []string {
	return slices.DeleteFunc(list, func(other string) bool { return other == item })
}

// Clone returns a copy that can be modified, and has no nil map.
func (r Record) Clone() Record {
	r.Format, r.SecretVersions = recordFormat, cloneMap(r.SecretVersions)
	r.Paths, r.Images, r.Revisions, r.DependsOn = cloneMap(r.Paths), cloneMap(r.Images), cloneMap(r.Revisions), cloneMap(r.DependsOn)
	r.Volumes, r.Pushed, r.WithSecrets = slices.Clone(r.Volumes), slices.Clone(r.Pushed), slices.Clone(r.WithSecrets)
	r.BackupPolicies, r.EngineVolumes = slices.Clone(r.BackupPolicies), slices.Clone(r.EngineVolumes)
	r.Directories, r.Imports = cloneMap(r.Directories), cloneMap(r.Imports)
	r.Shared, r.WriterNodes = cloneMap(r.Shared), cloneMap(r.WriterNodes)
	r.Dependencies, r.BuildInputs = cloneMap(r.Dependencies), cloneMap(r.BuildInputs)
	r.Pins, r.UnreservedLimits = cloneMap(r.Pins), slices.Clone(r.UnreservedLimits)
	r.FeatureLevels, r.LANAddresses = cloneMap(r.FeatureLevels), cloneMap(r.LANAddresses)
	r.Routes, r.Level3, r.Copy = cloneMap(r.Routes), slices.Clone(r.Level3), r.Copy.clone()
	r.HighestSecretVersions, r.Stops, r.NoAutoRevert = cloneMap(r.HighestSecretVersions), cloneMap(r.Stops), slices.Clone(r.NoAutoRevert)
	return r
}

func cloneMap[V any](m map[string]V) map[string]V {
	clone := make(map[string]V, len(m))
	maps.Copy(clone, m)
	return clone
}
