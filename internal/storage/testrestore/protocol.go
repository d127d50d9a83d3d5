// This file defines what the leader and nodes exchange during a test.

package testrestore

import (
	"time"

	"github.com/cluster/cluster/cluster"
)

// CommandTimeout limits each action and command.
const CommandTimeout = 30 * time.Minute

// Sample is what a node has learned by reading a backup, or a part of it, without keeping the files.
type Sample struct {
	Whole     bool // all of it was read
	Files     int  // in the backup
	ReadFiles int
	ReadBytes int64
	Space     int64 // the most disk space that its restore takes, in bytes
}

// Space is the size of the file system that has a node's volumes, in bytes.
type Space struct{ Free, Total int64 }

// Usable returns how much a test may fill. The rest is left for the node's tasks.
func (s Space) Usable() int64 {
	const maxReserve = 10 << 30
	return max(0, s.Free-min(s.Total/10, maxReserve))
}

// Check is a check of a service, or a probe.
type Check struct {
	cluster.Check        // with Name and PortLabel set, and TaskName for a script
	Owner         string // the task whose ports and environment it refers to; "" for the group
	IsProbe       bool
}

// Checks is what a node runs in a test's allocation.
type Checks struct {
	Checks  []Check
	Timeout time.Duration // until all Checks must have passed once
	Task    string        // runs Command
	Command []string      // can be empty
	// HealthOnly leaves out the actions and Command, because a dump has yet to be loaded.
	HealthOnly bool `json:",omitempty"`
}

// Report is a node's response to Checks.
type Report struct {
	Passed  []string // describes the checks, actions and commands that passed
	Failure string   // "" if all did; it has no output of a task
	Output  string   // the end of the output of the failed check, or of the commands
}
