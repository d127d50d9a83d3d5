package work

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The template step needs the cached lookups, also while no server responds.
func TestArtifactStepKeepsLookupCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		w.store(variableLookup("shop/db", map[string]string{"password": "first"}))
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withTemplate(cluster.Template{
			EmbeddedTmpl: `{{ with nomadVar "shop/db" }}{{ .password }}{{ end }}`, DestPath: "local/db", ChangeMode: "restart"}), "web"), nil)
		sleep(2 * time.Second)
		n.stop()
		w.setDown(true)
		n = w.start(0)
		sleep(time.Second)
		spec := a.Group().Task("web")
		before := len(n.node.allocDir(a.ID).cachedLookups("web"))
		if _, err := n.node.renderAndWrite(t.Context(), a, spec, n.node.config.Drivers[spec.Driver], false, func(string) {}); err != nil { // as fetchArtifacts does
			t.Fatal(err)
		}
		if after := len(n.node.allocDir(a.ID).cachedLookups("web")); after != before {
			t.Errorf("known before %d, after the step for artifacts %d", before, after)
		}
		w.setDown(false)
		w.finish(n, a)
	})
}

// Expiring tokens are refreshed every second, and a response may take longer.
func TestRefreshDoesNotCancelPendingQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		firstRound := 0
		d := newDependencyWatcher(func(ctx context.Context, _, _ uint64, tasks []cluster.TaskLookups) (Findings, error) {
			select {
			case <-time.After(1500 * time.Millisecond):
				firstRound++
				return Findings{Index: 5, Tasks: make([]cluster.TaskFound, len(tasks))}, nil
			case <-ctx.Done():
				return Findings{}, ctx.Err()
			}
		}, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		go d.run(ctx)
		r := d.subscribe(cluster.ID{1}, "web")
		r.setLookups([]cluster.Lookup{{Kind: cluster.LookupIdentity}})
		for range 60 { // as watchTemplates does while a token is overdue
			sleep(time.Second)
			r.refresh()
		}
		if firstRound == 0 {
			t.Errorf("no question was answered in a minute")
		}
		cancel()
		synctest.Wait()
	})
}

// Their results would be stale when they are wanted again.
func TestUnwantedLookupsAreDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		value := "old"
		d := newDependencyWatcher(func(ctx context.Context, _, _ uint64, tasks []cluster.TaskLookups) (Findings, error) {
			f := Findings{Index: 5}
			fresh := false
			for _, task := range tasks {
				fresh = fresh || task.Since == 0
				found := make([]*cluster.Found, len(task.Lookups))
				for i := range found {
					found[i] = &cluster.Found{Refused: value}
				}
				f.Tasks = append(f.Tasks, cluster.TaskFound{Found: found})
			}
			if !fresh {
				<-ctx.Done()
				return Findings{}, ctx.Err()
			}
			return f, nil
		}, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		go d.run(ctx)
		r := d.subscribe(cluster.ID{1}, "web")
		a, b := cluster.Lookup{Kind: cluster.LookupVariable, Name: "a"}, cluster.Lookup{Kind: cluster.LookupVariable, Name: "b"}
		r.setLookups([]cluster.Lookup{a})
		synctest.Wait()
		r.setLookups([]cluster.Lookup{b})
		synctest.Wait()
		value = "new"
		if found, known := r.snapshot()[a]; known {
			t.Errorf("what is wanted no more is known as %q", found.Refused)
		}
		cancel()
		synctest.Wait()
	})
}

// The task starts even if its lookups are too large to cache in the secrets directory.
func TestLargeSecretsDoNotBlockStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		text := ""
		for _, name := range strings.Split("abcdefghijklmnopqrst", "") {
			w.store(variableLookup("shop/"+name, map[string]string{"k": strings.Repeat("x", 60<<10)}))
			text += `{{ with nomadVar "shop/` + name + `" }}{{ len .k.Value }} {{ end }}`
		}
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withTemplate(cluster.Template{EmbeddedTmpl: text, DestPath: "local/db"}), "web"), nil)
		sleep(5 * time.Second)
		if len(w.started()) != 1 {
			t.Errorf("it did not begin: %s", eventTypes(w.alloc(a.ID).TaskStates[0]))
		}
		w.finish(n, a)
	})
}
