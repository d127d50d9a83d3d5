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
	"github.com/cluster/cluster/server/api"
)

// drainPage previews and confirms a node drain.
type drainPage struct {
	Name, Address string
	Moves         []cluster.Move
	More          int
	Stuck         int  // moves without a destination
	Unknown       bool // an older server cannot preview drains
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
	p := drainPage{Name: node.Name, Address: api.NodePage(id), Deadlines: deadlineOptions}
	p.Moves, err = v.PreviewDrain(ctx, id)
	if code := cluster.CodeOf(err); code == cluster.CodeForbidden || code == cluster.CodeUnavailable {
		return err
	}
	p.Unknown = err != nil
	for _, move := range p.Moves {
		if move.Stays {
			p.Stuck++
		}
	}
	if n := len(p.Moves); n > 2*maxAllocs {
		p.Moves, p.More = p.Moves[:2*maxAllocs], n-2*maxAllocs
	}
	return v.render("drain", pageInfo{title: "Drain " + node.Name, section: "nodes"}, p)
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
	slices.SortFunc(left, func(a, b migrationRow) int {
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
