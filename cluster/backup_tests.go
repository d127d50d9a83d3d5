// This file defines what the servers remember of test restores, and marks the jobs that run them.

package cluster

import (
	"strings"
	"time"
)

// BackupTests is the state of a volume's test restores.
type BackupTests struct {
	Passed *BackupTestResult `json:",omitempty"` // the latest test that passed
	// Failed is the latest test that failed. It is cleared when the same or a later backup passes,
	// except by a full test that could only read the backup, if the failure came after that step.
	Failed *BackupTestResult `json:",omitempty"`
	// Attempts counts the scheduled tests that were started since one passed. AttemptTime is the start of
	// the last, in unix nanoseconds.
	Attempts    int   `json:",omitempty"`
	AttemptTime int64 `json:",omitempty"`
}

// BackupTestScope is how much of a backup a test has checked.
type BackupTestScope string

// The scopes of a test.
const (
	TestedSample  BackupTestScope = "sample"  // some files were read, and their checksums match
	TestedRead    BackupTestScope = "read"    // the whole backup was read, and its checksum matches
	TestedFiles   BackupTestScope = "files"   // all files were restored into a scratch volume
	TestedService BackupTestScope = "service" // and the service has started on them
)

// BackupTestResult is the outcome of a test restore.
type BackupTestResult struct {
	At       int64         // its start, in unix nanoseconds
	Duration time.Duration // of the whole test
	Backup   string        `json:",omitempty"` // its name; "" if none was found
	BackupAt int64         `json:",omitempty"` // unix nanoseconds
	Error    string        `json:",omitempty"` // "" if it passed

	Scope       BackupTestScope `json:",omitempty"` // of the last step that succeeded, or else of the previous failure
	Volumes     []string        `json:",omitempty"` // the names of the volumes that were tested together
	Files       int             `json:",omitempty"` // in their backups
	SampleFiles int             `json:",omitempty"` // those that were read, with TestedSample
	Bytes       int64           `json:",omitempty"` // that were read or restored
	RestoreTime time.Duration   `json:",omitempty"` // how long it took to fill the scratch volumes
	Job         string          `json:",omitempty"` // whose service was started
	Checks      []string        `json:",omitempty"` // the health checks and commands that passed
	Notes       []string        `json:",omitempty"` // what was left out, and why
}

// backupTestInfix follows the parent's ID in the ID of a test's job, like periodicSuffix in a launch's.
const backupTestInfix = "/backup-test-"

// BackupTestID returns the ID for a child job that runs a copy of this job's service in a test restore.
func (j *Job) BackupTestID(test ID) string { return j.ID + backupTestInfix + test.Short() }

// IsBackupTest reports whether the servers have made the job for a test restore.
func (j *Job) IsBackupTest() bool {
	return j.ParentID != "" && strings.HasPrefix(j.ID, j.ParentID+backupTestInfix)
}

// IsBackupTest reports whether the volume is the scratch volume of a test restore.
func (v *Volume) IsBackupTest() bool { return !v.History().TestOf.IsZero() }
