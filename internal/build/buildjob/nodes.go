// This file chooses the architecture and the preferred node of a build.

package buildjob

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

const architectureAttribute, architectureTarget = "cpu.arch", "${attr.cpu.arch}"

// Placement is what the node of a build is chosen from.
type Placement struct {
	Image        string // fully qualified
	Architecture string // "" lets Choose decide
	NodePool     string
	Nodes        []*cluster.Node        // all nodes
	Ranked       []*cluster.Node        // the result of scheduler.ImageCandidates for the image
	Images       []*cluster.PushedImage // those of the namespace
	ShowNodes    bool                   // the caller may read nodes, so an error may describe them
	MemoryLimit  bool                   // see [Spec.HasMemoryLimit]
}

// Choose returns the node that most likely has the build cache, and its architecture, which is that
// of the build. It fails if no node can run the build.
func (p Placement) Choose() (architecture string, preferred cluster.ID, err error) {
	var able []*cluster.Node
	count := map[string]int{}
	for _, n := range p.Ranked {
		if p.inPool(n) && obstacle(n) == "" {
			able = append(able, n)
			count[n.Attributes[architectureAttribute]]++
		}
	}
	if len(able) == 0 {
		return "", preferred, p.noNodeError()
	}
	existing := slices.Sorted(maps.Keys(count))
	if architecture = p.Architecture; architecture == "" {
		for _, name := range existing {
			if count[name] > count[architecture] {
				architecture = name
			}
		}
		if last := p.newestImage(""); last != nil && count[last.Architecture] > 0 {
			architecture = last.Architecture
		}
	}
	if count[architecture] == 0 {
		return "", preferred, cluster.Errorf(cluster.CodeRejected, "no node in node pool %q can build for %s: choose %s with -platform, or add a node of that architecture",
			p.NodePool, architecture, "linux/"+strings.Join(existing, " or linux/"))
	}
	able = slices.DeleteFunc(able, func(n *cluster.Node) bool { return n.Attributes[architectureAttribute] != architecture })
	if p.MemoryLimit { // only now, so that the limit never changes the architecture
		able = slices.DeleteFunc(able, func(n *cluster.Node) bool { return n.Attributes[MemoryLimitAttribute] == "" })
		if len(able) == 0 {
			return "", preferred, cluster.Errorf(cluster.CodeRejected, "the nodes that can build for %s run a version without -memory-max: upgrade them with `cluster upgrade`, or use -memory", architecture)
		}
	}
	if last := p.newestImage(architecture); last != nil {
		for _, holder := range last.Holders { // the node that built it is the first
			if slices.ContainsFunc(able, func(n *cluster.Node) bool { return n.ID == holder.NodeID }) {
				return architecture, holder.NodeID, nil
			}
		}
	}
	return architecture, able[0].ID, nil
}

func (p Placement) inPool(n *cluster.Node) bool {
	return p.NodePool == cluster.AllNodePool || n.NodePool == p.NodePool
}

// newestImage returns the repository's newest image of an architecture, or of any if that is "".
func (p Placement) newestImage(architecture string) (newest *cluster.PushedImage) {
	for _, image := range p.Images {
		if image.Repository() == repository(p.Image) && (architecture == "" || image.Architecture == architecture) && (newest == nil || image.PushTime > newest.PushTime) {
			newest = image
		}
	}
	return newest
}

// obstacle returns why a node cannot build, or "".
func obstacle(n *cluster.Node) string {
	switch driver, known := n.Drivers[Driver]; {
	case n.Status != cluster.NodeStatusReady:
		return "it is " + n.Status
	case !n.Ready() || n.DrainStrategy != nil:
		return "it is ineligible"
	case n.Impediment != "":
		return n.Impediment
	case !known:
		return "it has no build driver"
	case (!driver.Detected || !driver.Healthy) && driver.HealthDescription != "":
		return driver.HealthDescription
	case !driver.Detected || !driver.Healthy:
		return "its build driver is unhealthy"
	case n.Attributes[cluster.AttributeImages] == "":
		return "it cannot store images"
	}
	return ""
}

// maxNodesShown limits the nodes that an error describes.
const maxNodesShown = 3

func (p Placement) noNodeError() error {
	var reasons []string
	inPool := 0
	for _, n := range p.Nodes {
		if !p.inPool(n) {
			continue
		}
		if inPool++; p.ShowNodes && inPool <= maxNodesShown {
			reasons = append(reasons, fmt.Sprintf("node %s: %s", n.Name, obstacle(n)))
		}
	}
	if inPool == 0 {
		return cluster.Errorf(cluster.CodeRejected, "node pool %.128q has no nodes: add a client node, or use another node pool", p.NodePool)
	}
	detail := ""
	if p.ShowNodes {
		if inPool > maxNodesShown {
			reasons = append(reasons, fmt.Sprintf("and %d more", inPool-maxNodesShown))
		}
		detail = " (" + strings.Join(reasons, "; ") + ")"
	}
	return cluster.Errorf(cluster.CodeRejected, "no node in node pool %q can build images%s: this requires a ready, eligible Linux node that runs this version as root: see `cluster node status`", p.NodePool, detail)
}
