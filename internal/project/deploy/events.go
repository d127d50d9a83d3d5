// This file defines the events through which the engine reports progress.

package deploy

import (
	"fmt"

	"github.com/cluster/cluster/internal/project"
)

// Event is one of the types in this file. None has secret values.
type Event interface{ event() }

// Warning is a problem that is not fatal. An engine reports each one once.
type Warning struct{ project.Problem }

// LockHeld means that the engine waits for another run to release a lock.
type LockHeld struct {
	Subject string // such as `project "shop"`
	Holder  string // its Config.Holder; "" if that is unknown
}

// Planned has the final plan. Apply emits it after the builds, and before any other step.
type Planned struct{ Plan *project.Plan }

// Waiting means that the engine has submitted all that it can, and waits for jobs. It is emitted again
// when Batch changes.
type Waiting struct {
	Batch bool // one of them runs to completion
}

// StepDone reports a change to an image, a volume or a container.
type StepDone struct {
	Step Step
	Name string
}

// Step is the kind of a StepDone.
type Step string

// The kinds of steps.
const (
	ImageBuilt             Step = "image-built"
	FilesPushed            Step = "files-pushed"
	ImageRemoved           Step = "image-removed"
	VolumeCreated          Step = "volume-created"
	VolumeProvisioned      Step = "volume-provisioned" // its replicas are created, or it is converted
	VolumeSeeded           Step = "volume-seeded"
	VolumeDeleted          Step = "volume-deleted"
	VolumeUnregistered     Step = "volume-unregistered"    // the files of its share stay
	DirectoryUnregistered  Step = "directory-unregistered" // a volume whose directory stays
	VolumeImported         Step = "volume-imported"        // from Docker Engine
	DockerContainerStopped Step = "docker-container-stopped"
	ContainerRestarted     Step = "container-restarted"
)

// ServiceChanged reports the new status of a service.
type ServiceChanged struct {
	Service string
	Status  ServiceStatus
}

// ServiceStatus is how far a service has come.
type ServiceStatus string

// The statuses of services.
const (
	ServiceCreated   ServiceStatus = "created" // see project.Request.NoStart
	ServiceStarting  ServiceStatus = "starting"
	ServiceStarted   ServiceStatus = "started"
	ServiceHealthy   ServiceStatus = "healthy"
	ServiceScheduled ServiceStatus = "scheduled"
	ServiceCompleted ServiceStatus = "completed"
	ServiceFailed    ServiceStatus = "failed"
	ServiceStopped   ServiceStatus = "stopped"
	ServiceRemoved   ServiceStatus = "removed"
)

func (Warning) event()        {}
func (LockHeld) event()       {}
func (Planned) event()        {}
func (Waiting) event()        {}
func (StepDone) event()       {}
func (ServiceChanged) event() {}

func (e *Engine) emit(event Event) {
	if e.config.OnEvent != nil {
		e.config.OnEvent(event)
	}
}

func (e *Engine) warn(p project.Problem) {
	if !e.warned[p.String()] {
		e.warned[p.String()] = true
		e.emit(Warning{p})
	}
}

func warning(format string, args ...any) project.Problem {
	return project.Problem{Text: fmt.Sprintf(format, args...)}
}
