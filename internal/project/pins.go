// This file defines why a job needs a particular node other than for its data, and the choice of that node.

package project

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// Locality is what a job uses on one particular host. It is zero for a job that can run anywhere.
type Locality struct {
	Service string   // its key in Record.Pins
	Devices []string `json:",omitempty"` // host paths
	Paths   []string `json:",omitempty"` // host paths that it only reads, which other nodes may have too
	// Peers are the keys of the jobs with which it shares the host's loopback address, or SocketDir.
	Peers     []string `json:",omitempty"`
	SocketDir string   `json:",omitempty"` // a host directory below /run
	Node      string   `json:",omitempty"` // the name of the node that the files require, or ""
}

// Pin is the node that was chosen for a job with a Locality.
type Pin struct {
	Node     cluster.ID
	NodeName string
	// FailsOver means that the job has volumes that fail over, which matters more than its peers.
	FailsOver bool `json:",omitempty"`
}

// Requires reports whether the job must run on the pin's node. Otherwise it only prefers that.
func (l Locality) Requires(pin Pin) bool {
	return len(l.Devices) > 0 || len(l.Peers) > 0 && !pin.FailsOver
}

// Shared names what the job shares with its peers.
func (l Locality) Shared() string { return cmp.Or(l.SocketDir, "localhost") }

// Reason says why the job needs its node, as a clause.
func (l Locality) Reason() string {
	switch {
	case len(l.Devices) > 0:
		return "it uses " + strings.Join(l.Devices, ", ")
	case len(l.Peers) > 0:
		return "it shares " + l.Shared() + " with " + strings.Join(l.Peers, ", ")
	}
	return "it reads " + strings.Join(l.Paths, ", ")
}

// PinStep describes a pin that a plan adds or changes.
type PinStep struct {
	Locality Locality
	Pin      Pin
}

// LocalityGroups is like NodeGroups, but also has the jobs with a Locality, and joins the groups of peers.
func LocalityGroups(jobs []*Job) []NodeGroup {
	groups := NodeGroups(jobs)
	for _, j := range jobs {
		if j.Locality.Service == "" {
			continue
		}
		related := func(other *Job) bool {
			return other.Locality.Service == j.Locality.Service || slices.Contains(j.Locality.Peers, other.Locality.Service)
		}
		var merged NodeGroup
		groups = slices.DeleteFunc(groups, func(g NodeGroup) bool {
			joins := slices.ContainsFunc(g.Jobs, related)
			if joins {
				merged.add(g)
			}
			return joins
		})
		merged.Jobs = lists.AppendUnique(merged.Jobs, j)
		groups = append(groups, merged)
	}
	return groups
}
