package work

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/work/internal/render"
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
		before := len(render.CachedLookups(n.node.allocDir(a.ID), "web"))
		if _, err := n.node.renderAndWrite(t.Context(), a, spec, n.node.config.Drivers[spec.Driver], false, func(string) {}); err != nil { // as fetchArtifacts does
			t.Fatal(err)
		}
		if after := len(render.CachedLookups(n.node.allocDir(a.ID), "web")); after != before {
			t.Errorf("the artifact step changed the number of cached lookups from %d to %d", before, after)
		}
		w.setDown(false)
		w.finish(n, a)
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
			t.Errorf("the task did not start: %s", eventTypes(w.alloc(a.ID).TaskStates[0]))
		}
		w.finish(n, a)
	})
}
