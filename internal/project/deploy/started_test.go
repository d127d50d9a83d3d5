package deploy

import (
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/internal/project"
)

func TestAwaitStarted(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		detach := func(web string, timeout time.Duration) []string {
			f.write("compose.yaml", "services: {web: "+web+"}")
			r := f.newRun()
			plan, err := r.plan(project.Request{})
			f.must(err)
			f.must(r.Apply(r.ctx, r.in, plan, ApplyOptions{Detach: true}))
			f.must(r.LoadJobs(r.ctx))
			services, err := r.Services(r.ctx, nil, false)
			f.must(err)
			starting, err := r.AwaitStarted(r.ctx, services, timeout)
			f.must(err)
			return starting
		}
		if starting := detach("{image: app}", 0); !slices.Equal(starting, []string{"web"}) {
			t.Errorf("starting after the timeout = %q, want web", starting)
		}
		for _, step := range []struct{ web, want string }{
			{"{image: app}", `web\[0\]: running`},
			{"{image: app, scale: 2, command: new}", `web\[1\]: running`},
			{"{image: crash}", "!alloc "},
		} {
			if starting := detach(step.web, time.Hour/2); len(starting) > 0 {
				t.Errorf("%s: starting = %q, want none", step.web, starting)
			}
			f.expect(step.want, "!current=false", "!pending")
		}
	})
}
