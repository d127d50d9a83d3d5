// This file implements `cluster job run -create-volumes`.

package jobcmd

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
	"github.com/cluster/cluster/server/api"
)

// createVolumes creates the job's missing volumes in the default class. Unless that is a share, they
// are on nodes that can run the job, and the volumes of one allocation share a node. It lists them
// first, so that the user can spot a misspelled name.
func createVolumes(c *cli.Context, client *api.Client, job *cluster.Job) error {
	existing, err := locateVolumes(c, client, job)
	if err != nil {
		return err
	}
	missing := existing.missing(job)
	if len(missing) == 0 {
		return nil
	}
	if existing.sharedByDefault, err = resolve.DefaultClassIsShare(c, client, job.Namespace); err != nil {
		return err
	}
	for _, m := range missing {
		if name := m.volume.Name; job.IsSystem() && (!existing.willBeShared(name) || !m.runsAnywhere) {
			return fmt.Errorf("create volume %q: a %s job needs a separate volume on every node: create them with `cluster volume create -name %s -node NODE`", name, job.Type, cli.ShellQuote(name))
		}
	}
	for _, m := range missing {
		c.Out.Line("Creating volume %q for group %q: no node has it yet", m.volume.Name, m.group)
	}
	for _, m := range missing {
		if existing.willBeShared(m.volume.Name) { // other jobs can use it on other nodes
			m.volume.Constraints, m.volume.NodePool = nil, ""
		} else {
			m.volume.NodeID, m.volume.RequestedCapabilities = existing.pickNode(m.colocated), m.volume.SingleNodeCapabilities()
		}
		resp, err := client.CreateVolume(c.Ctx(), m.volume)
		if err != nil {
			return err
		}
		specfile.PrintWarnings(c, resp.Warnings)
		if resp.Volume.Share != nil {
			c.Out.Line("Created volume %q in class %s", m.volume.Name, resp.Volume.Class)
			continue
		}
		c.Out.Line("Created volume %q on node %s", m.volume.Name, resolve.NodeName(c, client, resp.Volume.NodeID))
		existing.nodes[m.volume.Name] = []cluster.ID{resp.Volume.NodeID}
		existing.created[resp.Volume.NodeID]++
	}
	return nil
}

// volumeLocations records which nodes have a volume of each name.
type volumeLocations struct {
	nodes      map[string][]cluster.ID
	incomplete map[string]bool    // not ready on any of its nodes yet
	created    map[cluster.ID]int // volumes that this command has created, per node
	shared     map[string]bool    // usable on every node, so it is not in nodes

	sharedByDefault bool // the default class is a share
}

// willBeShared reports whether a request without a class yields a shared volume.
func (l *volumeLocations) willBeShared(name string) bool {
	return l.shared[name] || l.sharedByDefault && len(l.nodes[name]) == 0
}

// missingVolume is a volume to create. colocated lists all volumes of the same allocation.
type missingVolume struct {
	group     string
	volume    *cluster.Volume
	colocated []string
	// runsAnywhere is set if allocations on several nodes can use it at once, given that it is shared.
	runsAnywhere bool
}

// locateVolumes finds the existing volumes that the job could use.
func locateVolumes(c *cli.Context, client *api.Client, job *cluster.Job) (volumeLocations, error) {
	existing := volumeLocations{nodes: map[string][]cluster.ID{}, incomplete: map[string]bool{}, created: map[cluster.ID]int{}, shared: map[string]bool{}}
	nodes, _, err := client.Nodes(c.Ctx(), api.Query{})
	if err != nil && cluster.CodeOf(err) != cluster.CodeForbidden { // without permission to list nodes, use only the volumes created through the API
		return existing, err
	}
	created, _, err := client.Volumes(c.Ctx(), api.Query{Namespace: job.Namespace})
	if err != nil {
		return existing, err
	}
	for _, v := range created {
		existing.incomplete[v.Name] = v.State != cluster.VolumeReady && !v.NodeLost && (existing.incomplete[v.Name] || len(existing.nodes[v.Name]) == 0)
		if existing.shared[v.Name] = v.Share != nil; v.Share == nil {
			existing.nodes[v.Name] = append(existing.nodes[v.Name], v.NodeID)
		}
	}
	for _, n := range nodes {
		for name := range n.Volumes {
			existing.nodes[name], existing.incomplete[name] = append(existing.nodes[name], n.ID), false
		}
	}
	return existing, nil
}

// missing returns the job's volumes that are not ready on any node.
func (l *volumeLocations) missing(job *cluster.Job) (all []missingVolume) {
	known := map[string]bool{}
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for index := range max(1, g.Count) {
			var colocated []string
			for _, request := range g.Volumes {
				colocated = append(colocated, request.SourceFor(index))
			}
			for _, name := range slices.Sorted(maps.Keys(g.Volumes)) {
				request := g.Volumes[name]
				source, anywhere := request.SourceFor(index), request.ReadOnly || request.AccessMode == "multi-node-multi-writer"
				if !known[source] && (len(l.nodes[source]) == 0 && !l.shared[source] || l.incomplete[source]) {
					all = append(all, missingVolume{g.Name, volumeFor(job, g, request, source), colocated, anywhere})
				}
				known[source] = true
			}
		}
	}
	return all
}

// pickNode returns a node that has all of the given volumes that already exist, or the zero ID if
// any node will do. It prefers the node on which this command has created the fewest.
func (l *volumeLocations) pickNode(volumes []string) cluster.ID {
	var common []cluster.ID
	for _, name := range volumes {
		nodes := l.nodes[name]
		if common == nil {
			common = slices.Clone(nodes)
		} else if len(nodes) > 0 {
			common = slices.DeleteFunc(common, func(id cluster.ID) bool { return !slices.Contains(nodes, id) })
		}
	}
	if len(common) == 0 {
		return cluster.ID{}
	}
	return slices.MinFunc(common, func(a, b cluster.ID) int { return l.created[a] - l.created[b] })
}

// volumeFor returns a volume request with the group's placement constraints.
func volumeFor(job *cluster.Job, g *cluster.TaskGroup, request *cluster.VolumeRequest, name string) *cluster.Volume {
	v := &cluster.Volume{Namespace: job.Namespace, Name: name, NodePool: job.NodePool}
	if request.AccessMode != "" {
		v.RequestedCapabilities = []cluster.VolumeCapability{{AttachmentMode: "file-system", AccessMode: request.AccessMode}}
	}
	all := slices.Concat(job.Constraints, g.Constraints)
	for i := range g.Tasks {
		all = append(all, g.Tasks[i].Constraints...)
		all = append(all, cluster.Constraint{LTarget: fmt.Sprintf("${attr.driver.%s.%s}", g.Tasks[i].Driver, cluster.AttributeVolumes), Operand: cluster.OperandIsSet})
	}
	if pattern := datacenterRegexp(job.Datacenters); pattern != "" {
		all = append(all, cluster.Constraint{LTarget: "${node.datacenter}", Operand: "regexp", RTarget: pattern})
	}
	for _, constraint := range all {
		distinct := constraint.Operand == cluster.OperandDistinctHosts || constraint.Operand == cluster.OperandDistinctProperty
		if !distinct && !slices.Contains(v.Constraints, constraint) {
			v.Constraints = append(v.Constraints, constraint)
		}
	}
	return v
}

// datacenterRegexp returns a regular expression for the job's datacenters, or "" if all are
// allowed.
func datacenterRegexp(datacenters []string) string {
	var all []string
	for _, dc := range datacenters {
		if dc == "*" {
			return ""
		}
		all = append(all, strings.NewReplacer(`\*`, ".*", `\?`, ".").Replace(regexp.QuoteMeta(dc)))
	}
	if len(all) == 0 {
		return ""
	}
	return "^(" + strings.Join(all, "|") + ")$"
}
