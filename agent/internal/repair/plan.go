// Package repair finds and repairs damaged files in a data directory, at each start of an agent and
// for `cluster node repair`.
//
// A repair keeps the node's ID, and with it the link between volumes and jobs. It never touches
// volumes, never bootstraps a cluster, and moves damaged files to a dated directory. Each plan
// follows from the files alone, so an interrupted repair is completed by the next one.
//
// Caches that their owners discard when they cannot read them are not handled here.
package repair

import (
	"fmt"
	"path/filepath"
	"time"
)

// Plan lists the repairs that a data directory needs.
type Plan struct {
	DataDir string
	Steps   []Step
	// Blocked says why the node cannot be repaired with the given options, and what to do.
	Blocked string `json:",omitempty"`
	Applied bool
	// KeptIn is the directory that received the damaged files, if there were any.
	KeptIn string `json:",omitempty"`
	// BootstrapGuard is the file that keeps a new node from bootstrapping a cluster until it is removed.
	BootstrapGuard string `json:",omitempty"`

	date string // name of that directory
}

// Step is one repair.
type Step struct {
	Path    string // relative to the data directory
	Problem string
	Action  string

	run func() error
}

// Apply performs the steps in order. It changes nothing if the plan is blocked.
func (p *Plan) Apply(now time.Time) error {
	if p.Blocked != "" {
		return fmt.Errorf("repair data directory %s: %s", p.DataDir, p.Blocked)
	}
	p.date = now.UTC().Format("20060102-150405.000")
	for _, step := range p.Steps {
		if err := step.run(); err != nil {
			return fmt.Errorf("repair %s: %w", filepath.Join(p.DataDir, step.Path), err)
		}
	}
	p.Applied = true
	return nil
}
