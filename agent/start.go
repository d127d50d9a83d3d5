package agent

import (
	"fmt"
	"io"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/server/api"
)

// Start is what an agent is started with.
type Start struct {
	Config     config.Agent     // with the drivers that the program has beside docker and raw_exec
	Version    string           // of this program, as `cluster version` says it
	Warnings   []config.Warning // of the configuration, not yet shown to anybody
	Join       JoinSource
	Supervisor bool     // keep tasks, and run no agent
	Check      bool     // start nothing, say whether that could be done
	Args       []string // the command line after the program's name, in order: what starts the same agent again
	Stdout     io.Writer
	Stderr     io.Writer
}

// ExitStatus is an error that ends the program with a status of its own, not 1. Without a Cause there is nothing more to print.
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

// Unwrap is the Cause.
func (e *ExitStatus) Unwrap() error { return e.Cause }

// CheckStatus is the status of `agent -check` if no agent could start. (EX_CONFIG, which systemd calls by name; a program that does not know
// the flag ends with 1.)
const CheckStatus = 78

// ListNamesakes returns one warning for each name that several of the nodes share, sorted. Nodes
// that are down are ignored.
func ListNamesakes(list []api.NodeListStub) []string { return peers.FormatDuplicateNames(list) }
