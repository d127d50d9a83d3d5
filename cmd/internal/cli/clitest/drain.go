package clitest

import (
	"encoding/json"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// changeNode replaces a node with a modified copy.
func (f *Cluster) changeNode(id string, change func(*cluster.Node) error) (any, error) {
	i := slices.IndexFunc(f.Nodes, func(n *cluster.Node) bool { return n.ID.String() == id })
	if i < 0 {
		return nil, cluster.Errorf(cluster.CodeNotFound, "node not found")
	}
	next := *f.Nodes[i]
	if err := change(&next); err != nil {
		return nil, err
	}
	f.Nodes[i] = &next
	return api.NodeUpdateResponse{NodeModifyIndex: f.Index}, nil
}

func (f *Cluster) setEligibility(id string, body []byte) (any, error) {
	var req api.NodeEligibilityRequest
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, err
	}
	return f.changeNode(id, func(n *cluster.Node) error {
		if n.DrainStrategy != nil && req.Eligibility == cluster.NodeEligible {
			return cluster.Errorf(cluster.CodeRejected, "make node %s eligible: it is being drained", n.ID)
		}
		n.SchedulingEligibility = req.Eligibility
		return nil
	})
}

// drain migrates the allocations to the other node one at a time. A drain without a deadline makes
// no progress.
func (f *Cluster) drain(id string, body []byte) (any, error) {
	var req api.NodeDrainRequest
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, err
	}
	f.Index++
	last := &cluster.LastDrain{StartedAt: Now, UpdatedAt: Now, Status: cluster.DrainStatusDraining, Meta: req.Meta}
	resp, err := f.changeNode(id, func(n *cluster.Node) error {
		if n.DrainStrategy = nil; req.DrainSpec == nil {
			last.Status = cluster.DrainStatusCanceled
			if n.SchedulingEligibility = cluster.NodeIneligible; req.MarkEligible {
				n.SchedulingEligibility = cluster.NodeEligible
			}
		} else {
			n.DrainStrategy = &cluster.DrainStrategy{DrainSpec: *req.DrainSpec, StartedAt: Now, ForceDeadline: Now.Add(req.DrainSpec.Deadline)}
			n.SchedulingEligibility = cluster.NodeIneligible
		}
		n.LastDrain = last
		return nil
	})
	if req.DrainSpec == nil || req.DrainSpec.Deadline == 0 || err != nil {
		return resp, err
	}
	for i, a := range f.Allocs {
		if a.NodeID.String() != id || a.Terminal() {
			continue
		}
		f.Steps = append(f.Steps, func() {
			next := *a
			next.ID, next.NodeID, next.NodeName = f.id(0x80), f.Nodes[1].ID, f.Nodes[1].Name
			f.Allocs = append(f.Allocs, &next)
			f.Allocs[i] = a.WithDetails(func(r *cluster.AllocationExtra) { r.NextAllocation = next.ID })
			f.Allocs[i].DesiredStatus = cluster.DesiredStop
		}, func() { f.Allocs[i] = f.stoppedCopy(f.Allocs[i], "node n1 is being drained") })
	}
	f.Steps = append(f.Steps, func() {
		_, err := f.changeNode(id, func(n *cluster.Node) error {
			ended := *last
			ended.Status = cluster.DrainStatusComplete
			n.DrainStrategy, n.LastDrain = nil, &ended
			return nil
		})
		if err != nil {
			f.t.Error(err)
		}
	})
	return resp, nil
}
