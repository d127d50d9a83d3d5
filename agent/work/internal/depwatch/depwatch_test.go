package depwatch

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Expiring tokens are refreshed every second, and a response may take longer.
func TestRefreshDoesNotCancelPendingQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		firstRound := 0
		d := New(func(ctx context.Context, _, _ uint64, tasks []cluster.TaskLookups) (Results, error) {
			select {
			case <-time.After(1500 * time.Millisecond):
				firstRound++
				return Results{Index: 5, Tasks: make([]cluster.TaskLookupResults, len(tasks))}, nil
			case <-ctx.Done():
				return Results{}, ctx.Err()
			}
		}, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		go d.Run(ctx)
		sub := d.Subscribe(cluster.ID{1}, "web")
		sub.SetLookups([]cluster.Lookup{{Kind: cluster.LookupIdentity}})
		for range 60 { // as watchTemplates does while a token is overdue
			sleep(time.Second)
			sub.Refresh()
		}
		if firstRound == 0 {
			t.Errorf("no query completed in a minute")
		}
		cancel()
		synctest.Wait()
	})
}

// Their results would be stale when they are wanted again.
func TestUnwantedLookupsAreDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		value := "old"
		d := New(func(ctx context.Context, _, _ uint64, tasks []cluster.TaskLookups) (Results, error) {
			f := Results{Index: 5}
			fresh := false
			for _, task := range tasks {
				fresh = fresh || task.Since == 0
				found := make([]*cluster.LookupResult, len(task.Lookups))
				for i := range found {
					found[i] = &cluster.LookupResult{Refused: value}
				}
				f.Tasks = append(f.Tasks, cluster.TaskLookupResults{Found: found})
			}
			if !fresh {
				<-ctx.Done()
				return Results{}, ctx.Err()
			}
			return f, nil
		}, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		go d.Run(ctx)
		sub := d.Subscribe(cluster.ID{1}, "web")
		a, b := cluster.Lookup{Kind: cluster.LookupVariable, Name: "a"}, cluster.Lookup{Kind: cluster.LookupVariable, Name: "b"}
		sub.SetLookups([]cluster.Lookup{a})
		synctest.Wait()
		sub.SetLookups([]cluster.Lookup{b})
		synctest.Wait()
		value = "new"
		if found, known := sub.Snapshot()[a]; known {
			t.Errorf("an unused lookup is still cached as %q", found.Refused)
		}
		cancel()
		synctest.Wait()
	})
}

// sleep advances the fake clock by d and waits until all goroutines are idle.
func sleep(d time.Duration) {
	synctest.Sleep(d)
}
