package fleet

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// TryNodes sends a request to each running node until one responds, with a timeout of one second
// each.
func (f *Fleet) TryNodes(ctx context.Context, request func(context.Context, *api.Client) error) error {
	err := errors.New("no agent is running")
	for _, n := range f.Nodes() {
		if !n.Running() {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		err = request(ctx, n.API())
		cancel()
		if err == nil || cluster.CodeOf(err) == cluster.CodeNotFound {
			return err
		}
	}
	return err
}

// Placed maps the names of the job's running, desired allocations to their nodes' names.
func (f *Fleet) Placed(ctx context.Context, job string) (map[string]string, error) {
	var placed map[string]string
	err := f.TryNodes(ctx, func(ctx context.Context, client *api.Client) (err error) {
		placed, err = Placed(ctx, client, job, api.Query{})
		return err
	})
	return placed, err
}

// Placed is like Fleet.Placed, but queries one agent.
func Placed(ctx context.Context, client *api.Client, job string, q api.Query) (map[string]string, error) {
	allocs, _, err := client.JobAllocations(ctx, job, false, q)
	if err != nil {
		return nil, err
	}
	placed := map[string]string{}
	for _, a := range allocs {
		if a.ClientStatus == cluster.ClientRunning && a.DesiredStatus == cluster.DesiredRun {
			placed[a.Name] = a.NodeName
		}
	}
	return placed, nil
}

// AwaitPlaced waits until count allocations of the job are running.
func (f *Fleet) AwaitPlaced(ctx context.Context, job string, count int, timeout time.Duration) error {
	return Wait(ctx, timeout, fmt.Sprintf("%d instances of %s", count, job), func(ctx context.Context) error {
		placed, err := f.Placed(ctx, job)
		if err == nil && len(placed) != count {
			err = fmt.Errorf("placements are %v", placed)
		}
		return err
	})
}
