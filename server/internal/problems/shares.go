// This file finds unreachable shares, claims that block a failover, and failing moves between classes.

package problems

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/shares"
)

func (f *finder) findShareProblems() {
	byServer := map[string][]*cluster.Volume{}
	for _, v := range shares.Volumes(f.Snapshot) {
		if v.Share != nil {
			byServer[shareKey(v)] = append(byServer[shareKey(v)], v)
			f.findBlockingClaims(v)
		}
		f.findFailingMove(v)
	}
	for _, key := range slices.Sorted(maps.Keys(byServer)) {
		f.findUnavailableShare(key, byServer[key])
	}
}

// shareKey names what the volume has in common with others that fail with it.
func shareKey(v *cluster.Volume) string { return cmp.Or(v.Share.Server, v.Share.Path) }

// findUnavailableShare adds one problem for all volumes on a file server, and all nodes.
func (f *finder) findUnavailableShare(key string, volumes []*cluster.Volume) {
	p := api.Problem{Code: api.ProblemShareUnavailable, Severity: api.SeverityWarning, Object: key}
	var names, nodes []string
	var first *cluster.DiskFailure
	for _, v := range volumes {
		for n := range f.Snapshot.Nodes() {
			failure := v.ShareFailure(n)
			if failure == nil || !n.Alive() {
				continue
			}
			names, nodes = append(names, qualified(v.Namespace, v.Name)), append(nodes, n.Name)
			if first == nil || failure.Since < first.Since {
				first, p.NodeID, p.Command = failure, n.ID, command("volume status", v.Namespace, v.ID.Short())
			}
			if v.Lost(f.Snapshot.Node(v.NodeID)) || f.hasUserOn(v, n.ID) {
				p.Severity = api.SeverityCritical
			}
		}
	}
	if first == nil {
		return
	}
	p.Title, p.Since = "Shared storage "+key+" is unavailable on "+listOf("node", nodes), fromSeconds(first.Since)
	p.Detail = fmt.Sprintf("%s: %s; this affects %s", first.Path, first.Cause, listOf("volume", names))
	p.Remedy = "Check the file server, and the nodes' connection to it. Tasks continue or start when it is back. " +
		"If other nodes reach it, drain these"
	f.add(key, p)
}

func (f *finder) hasUserOn(v *cluster.Volume, node cluster.ID) bool {
	for a := range f.Snapshot.AllocsByNode(node) {
		if a.Occupies() && a.Uses(v) {
			return true
		}
	}
	return false
}

// listOf returns a phrase such as "nodes a, b, c and 2 more".
func listOf(noun string, names []string) string {
	const shown = 5
	switch names = slices.Compact(slices.Sorted(slices.Values(names))); {
	case len(names) == 1:
		return noun + " " + names[0]
	case len(names) > shown:
		return fmt.Sprintf("%ss %s and %d more", noun, strings.Join(names[:shown], ", "), len(names)-shown)
	}
	return noun + "s " + strings.Join(names, ", ")
}

// shareProblemOf returns the problem, among those found so far, of the volume's share, or nil.
func (f *finder) shareProblemOf(v *cluster.Volume) *api.Problem {
	i := slices.IndexFunc(f.found, func(p api.Problem) bool { return p.ID == problemID(api.ProblemShareUnavailable, shareKey(v)) })
	for n := range f.Snapshot.Nodes() {
		if i >= 0 && n.Alive() && v.ShareFailure(n) != nil {
			return &f.found[i]
		}
	}
	return nil
}

// findBlockingClaims reports the claims that keep writers waiting until an operator acts.
func (f *finder) findBlockingClaims(v *cluster.Volume) {
	for _, claim := range v.Sharing.Claims {
		n := f.Snapshot.Node(claim.NodeID)
		_, expires := v.ReleaseAfter(claim)
		p := volumeProblem(api.ProblemVolumeClaimed, v)
		p.NodeID, p.Title = claim.NodeID, "Volume "+qualified(v.Namespace, v.Name)+" cannot fail over"
		switch {
		case n != nil && n.Alive():
			if v.ShareFailure(n) == nil || !claim.Mode.Writes() || f.hasUserOn(v, n.ID) || !f.awaitsClaim(v, claim) {
				continue
			}
			p.Detail, p.Since = "node "+n.Name+" cannot reach the share, and may have cached writes", fromSeconds(v.ShareFailure(n).Since)
			p.Remedy, p.CausedBy = "Restore its connection to the share, or reboot it", problemID(api.ProblemShareUnavailable, shareKey(v))
		case expires || claim.Mode == cluster.ClaimMultiNode && !v.ClassMove.IsFinal() && !f.hasSingleWriter(v):
			continue
		default:
			p.Detail = "node " + claim.NodeName + " is unreachable, and may still write to it"
			p.Remedy, p.Command = "Bring the node back, or make sure that it is off and release its claim", v.ReleaseCommand(claim)
			if n != nil {
				p.Since, p.CausedBy = fromSeconds(n.StatusUpdatedAt), f.downProblem(n.ID)
			}
		}
		f.add(v.ID.String()+"/"+claim.NodeID.String(), p)
	}
}

// awaitsClaim reports whether an allocation on another node waits for the claim.
func (f *finder) awaitsClaim(v *cluster.Volume, claim cluster.ShareClaim) bool {
	for a := range f.Snapshot.VolumeUsers(v) {
		if a.NodeID != claim.NodeID && !a.Terminal() && claim.Mode.Excludes(v.WriteModeOf(a.Group(), int(a.Index)).Claim()) {
			return true
		}
	}
	return false
}

// hasSingleWriter reports whether a job needs the volume's single-node claim.
func (f *finder) hasSingleWriter(v *cluster.Volume) bool {
	for job := range f.Snapshot.Jobs(v.Namespace, "") {
		for i := range job.TaskGroups {
			for index := range job.TaskGroups[i].Count {
				if !job.Stop && v.WriteModeOf(&job.TaskGroups[i], index).Claim() == cluster.ClaimSingleNode {
					return true
				}
			}
		}
	}
	return false
}

func (f *finder) findFailingMove(v *cluster.Volume) {
	move, name := v.ClassMove, qualified(v.Namespace, v.Name)
	if move == nil {
		return
	}
	p := volumeProblem(api.ProblemVolumeMoveFailing, v)
	p.Severity, p.Detail = severity(move.IsFinal()), move.Fault
	if n := f.Snapshot.Node(v.NodeID); move.Active() && (n == nil || !n.Alive()) {
		p.Detail, p.CausedBy = "node "+f.nodeName(v.NodeID)+" copies its data, and is down", f.downProblem(v.NodeID)
	}
	switch {
	case p.Detail == "":
		return
	case move.Active():
		p.Title, p.Remedy = "Volume "+name+" cannot move to class "+move.Class, "Fix the cause, or cancel the move"
		p.Command = command("volume move -cancel", v.Namespace, v.ID.Short())
	default:
		p.Title = "An unused copy of volume " + name + " cannot be removed"
		p.Remedy = "Fix the cause, or remove the class " + move.Class + " and the directory " + move.Directory + " in it"
	}
	f.add(v.ID.String(), p)
}
