// This file has the names that Compose projects share with projects of other formats.

package compose

import "github.com/cluster/cluster/internal/project"

// The parts of a translated project, and of the record that is kept between runs.
type (
	Dependency  = project.Dependency
	FileKind    = project.FileKind
	Image       = project.Image
	Item        = project.Item
	Path        = project.Path
	Record      = project.Record
	ShippedFile = project.ShippedFile
	Storage     = project.Storage
	Volume      = project.Volume
)

// The keys in a job's meta block.
const (
	MetaProject  = project.MetaProject
	MetaRevision = project.MetaRevision
	MetaOneOff   = project.MetaOneOff
)

// The kinds of files.
const (
	Missing   = project.Missing
	File      = project.File
	Directory = project.Directory
)

// The kinds of storage.
const (
	InVolume = project.InVolume
	Shipped  = project.Shipped
	OnHost   = project.OnHost
)

// SeedFile is the name, inside its volume, of a single file that a service mounts writable.
const SeedFile = project.SeedFile

// JobID returns the ID of the job that a service names.
func JobID(projectName, service string) string { return project.JobID(projectName, service) }

// VariablePath returns the path of a job's variable, which its tasks may read without a policy.
func VariablePath(jobID string) string { return project.VariablePath(jobID) }

// RecordPath returns the path of the variable that stores a project's record.
func RecordPath(projectName string) string { return project.RecordPath(projectName) }

// DecodeRecord parses the JSON of a record.
func DecodeRecord(text string) (Record, error) { return project.DecodeRecord(text) }
