// This file decides what a deployment does with a job.

package project

// Action is what a deployment does with a job.
type Action string

// The actions.
const (
	ActionNone    Action = "unchanged"
	ActionCreate  Action = "create"
	ActionUpdate  Action = "update"
	ActionStart   Action = "start"
	ActionRestart Action = "restart"
)

// Restart is why a job's allocations are replaced whether or not its text has changed. Such a job
// gets a new MetaRevision. The zero value means that there is no such reason.
type Restart struct {
	Cause RestartCause
	Names []string `json:",omitempty"`
}

// RestartCause is the kind of a Restart.
type RestartCause string

// The causes of restarts.
const (
	RestartRequested    RestartCause = "requested"  // see Request.Recreate
	RestartSecrets      RestartCause = "secrets"    // Names are the changed items
	RestartReseed       RestartCause = "reseed"     // Names are the copied paths
	RestartDependency   RestartCause = "dependency" // Names are the replaced services
	RestartRerun        RestartCause = "rerun"      // it has completed; Names are the related services that start
	RestartFailed       RestartCause = "failed"
	RestartUpdateFailed RestartCause = "update-failed"
)

// JobFacts compares a job of a bundle with the registered job of the same ID.
type JobFacts struct {
	Stopped      bool
	Edited       bool // their specifications differ
	Failed       bool // a replica has failed
	UpdateFailed bool // the last deployment has failed, and older allocations still run
	StartOnly    bool // it is a dependency of Bundle.OneOff

	Recreate             bool
	ChangedSecrets       []string
	ReseededPaths        []string
	ReplacedDependencies []string // those with Dependency.Restart
}

// ChooseAction decides what to do with a job that is registered.
func ChooseAction(f JobFacts) (Action, Restart) {
	switch restart := f.restart(); {
	case f.Stopped:
		return ActionStart, restart
	case f.Edited && !f.StartOnly:
		return ActionUpdate, restart
	case restart.Cause != "":
		return ActionRestart, restart
	case f.Failed:
		return ActionRestart, Restart{Cause: RestartFailed}
	case f.UpdateFailed && !f.StartOnly:
		return ActionRestart, Restart{Cause: RestartUpdateFailed}
	}
	return ActionNone, Restart{}
}

func (f JobFacts) restart() Restart {
	switch {
	case f.StartOnly:
	case f.Recreate:
		return Restart{Cause: RestartRequested}
	case len(f.ChangedSecrets) > 0:
		return Restart{RestartSecrets, ItemNames(f.ChangedSecrets)}
	case len(f.ReseededPaths) > 0:
		return Restart{RestartReseed, f.ReseededPaths}
	case len(f.ReplacedDependencies) > 0:
		return Restart{RestartDependency, f.ReplacedDependencies}
	}
	return Restart{}
}
