// This file has the exported types that are available on all platforms.

package agent

import (
	"fmt"
	"io"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/internal/repair"
	"github.com/cluster/cluster/server/api"
)

// Start holds the arguments of [Run].
type Start struct {
	Config     config.Agent     // includes the binary's custom drivers
	Version    string           // as `cluster version` prints it
	Warnings   []config.Warning // configuration warnings that have not been printed yet
	Join       JoinSource
	Supervisor bool     // run only the supervisor
	Check      bool     // start nothing; only check whether a start would succeed
	Args       []string // the command line without the program name, used to restart the agent
	Stdout     io.Writer
	Stderr     io.Writer
}

// ExitStatus is an error that makes the process exit with a specific status instead of 1. If Cause
// is nil, there is nothing to print.
type ExitStatus struct {
	Status int
	Cause  error
}

func (e *ExitStatus) Error() string {
	if e.Cause == nil {
		return fmt.Sprintf("exit status %d", e.Status)
	}
	return e.Cause.Error()
}

// Unwrap returns Cause.
func (e *ExitStatus) Unwrap() error { return e.Cause }

// CheckStatus is the exit status of `agent -check` if the agent could not start. It is EX_CONFIG,
// which systemd shows by name. A binary that does not know the flag exits with 1.
const CheckStatus = 78

// FormatDuplicateNames returns one warning for each name that several of the nodes share, sorted. Nodes
// that are down are ignored.
func FormatDuplicateNames(list []api.NodeListStub) []string { return peers.FormatDuplicateNames(list) }

// RepairOptions holds the arguments of [Repair]. At most one of Join, Snapshot and NewNode is set.
type RepairOptions struct {
	Config     config.Agent
	Apply      bool       // otherwise only plan
	Join       JoinSource // join again under the node's ID
	Snapshot   []byte     // a cluster snapshot, to replace lost Raft data
	Passphrase string     // of the snapshot
	Force      bool       // restore the snapshot although the node knows other servers
	NewNode    bool       // give up the node's identity
	Stderr     io.Writer
}

// RepairPlan lists the repairs that a data directory needs.
type RepairPlan = repair.Plan
