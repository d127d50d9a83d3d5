// This file implements the node drain page.

package ui

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/impacttext"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// drainPage previews and confirms a node drain.
type drainPage struct {
	Name, Address string
	Stuck         impactList // the services that the drain would stop or degrade
	Hidden        string     // about those that the user may not read
	Moves         impactList
	Unknown       string // why it is unknown which services the drain would stop, or ""
	Maintain      string // the command to use for a reboot
	Deadlines     []deadlineOption
}

type deadlineOption struct{ Value, Text string }

var deadlineOptions = []deadlineOption{
	{"1h", "1 hour"}, {"10m", "10 minutes"}, {"24h", "24 hours"}, {"none", "No deadline"}, {"now", "Force: stop all allocations immediately"},
}

func showDrain(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	id, err := v.nodeID()
	if err != nil {
		return err
	}
	node, _, err := v.Node(ctx, id, api.Query{Stale: true})
	if err != nil {
		return err
	}
	if may, err := v.May(ctx, api.WriteNode, "", ""); err != nil {
		return err
	} else if !may {
		return cluster.Errorf(cluster.CodeForbidden, "Draining a node requires the node:write capability.")
	}
	moves, err := v.PreviewDrain(ctx, id)
	if code := cluster.CodeOf(err); code == cluster.CodeForbidden || code == cluster.CodeUnavailable {
		return err
	}
	p := drainPage{Name: node.Name, Address: api.NodePage(id), Deadlines: deadlineOptions, Maintain: "cluster node maintain " + cluster.ShellWord(node.Name)}
	impact, err := v.DrainImpact(ctx, id, api.Query{})
	if err != nil {
		impact, p.Unknown = &api.NodeImpact{}, impacttext.Unavailable(err)
	}
	if err != nil && node.Status != cluster.NodeStatusReady {
		p.Unknown = "the node is not up"
	}
	p.addPreview(impact, moves)
	return v.render("drain", pageInfo{title: "Drain " + node.Name, section: "nodes"}, p)
}

// addPreview lists the predicted services, and the moves of all other allocations, such as those of
// batch jobs.
func (p *drainPage) addPreview(impact *api.NodeImpact, moves []cluster.Move) {
	var stuckRows, moveRows []impactRow
	stuck := impacttext.Services(impact, api.OutcomeStaysDown, api.OutcomeDegraded)
	for _, s := range stuck {
		row := serviceImpactRow(s)
		if s.Outcome == api.OutcomeStaysDown && s.OnNode > 0 && s.RunningAfter == 0 {
			row.Text = "stays here: " + row.Text
		}
		stuckRows = append(stuckRows, row)
	}
	for _, s := range impacttext.Services(impact, api.OutcomeFailsOver) {
		moveRows = append(moveRows, serviceImpactRow(s))
	}
	for _, m := range moves {
		if slices.ContainsFunc(impact.Services, func(s api.ServiceImpact) bool {
			return s.Outcome != api.OutcomeUnaffected && s.Namespace == m.Namespace && s.JobID == m.JobID && s.TaskGroup == m.TaskGroup
		}) {
			continue
		}
		row := impactRow{Name: impacttext.Qualified(m.Namespace, cmp.Or(m.ContainerName, m.Name)), URL: api.AllocationPage(m.AllocID), Text: m.Why}
		if !m.ToID.IsZero() {
			row.Text = "to " + m.To
		}
		if m.Stays {
			stuckRows = append(stuckRows, row)
		} else {
			moveRows = append(moveRows, row)
		}
	}
	p.Stuck, p.Moves = newImpactList("", stuckRows, impacttext.ServiceRemedies(stuck)), newImpactList("", moveRows, nil)
	p.Hidden = impacttext.Hidden(impact)
}

// drain starts or cancels a node drain.
func (pr *pageRequest) drain(ctx context.Context, id cluster.ID) (done string, err error) {
	var req api.NodeDrainRequest
	if pr.PostFormValue("do") == "end" {
		req.MarkEligible = pr.PostFormValue("eligible") == "true"
		_, err = pr.DrainNode(ctx, id, req)
		return "kept", err
	}
	req.DrainSpec = &cluster.DrainSpec{IgnoreSystemJobs: pr.PostFormValue("system") == ""}
	switch text := pr.PostFormValue("deadline"); text {
	case "none":
	case "now":
		req.DrainSpec.Deadline = -1
	default:
		if req.DrainSpec.Deadline, err = time.ParseDuration(text); err != nil || req.DrainSpec.Deadline <= 0 {
			return "", cluster.Errorf(cluster.CodeInvalid, "%q is not a valid deadline. Enter a duration such as 10m or 1h.", text)
		}
	}
	if why := strings.TrimSpace(pr.PostFormValue("why")); why != "" {
		req.Meta = map[string]string{"message": why}
	}
	_, err = pr.DrainNode(ctx, id, req)
	return "drained", err
}

// migrationRow is an allocation that is leaving a node, with its replacement's node.
type migrationRow struct {
	allocRow
	To   string
	ToID cluster.ID // zero without a replacement
}

// migrations returns the allocations that have left a node since its drain started, newest first.
func (pr *pageRequest) migrations(ctx context.Context, since time.Time, all []api.AllocListStub) []migrationRow {
	var left []migrationRow
	next := map[cluster.ID]cluster.ID{}
	for i := range all {
		a := &all[i]
		if a.DesiredStatus == cluster.DesiredRun || a.ModifyTime < since.UnixNano() {
			continue
		}
		left = append(left, migrationRow{allocRow: newAllocRow(a)})
		next[a.ID] = a.NextAllocation
	}
	lists.Sort(left, func(a, b migrationRow) int {
		return cmp.Or(cmp.Compare(b.Since, a.Since), strings.Compare(a.Name, b.Name))
	})
	left, _ = truncate(left, maxAllocs)
	slots := make(chan struct{}, maxConcurrentRequests)
	var wg sync.WaitGroup
	for i := range left {
		d := &left[i]
		if next[d.ID].IsZero() {
			continue
		}
		wg.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			if a, _, err := pr.Allocation(ctx, next[d.ID], api.Query{Stale: true}); err == nil { // otherwise it was garbage collected
				d.To, d.ToID = a.NodeName, a.NodeID
			}
		})
	}
	wg.Wait()
	return left
}
