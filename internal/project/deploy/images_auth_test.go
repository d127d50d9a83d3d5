package deploy

import (
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
)

// sourceWithAuth gives all images their own credentials.
type sourceWithAuth struct{ project.Source }

func (s sourceWithAuth) Translate(r project.Record) *project.Bundle {
	b := s.Source.Translate(r)
	for service, image := range b.Images {
		image.Auth = &project.RegistryAuth{Username: "ci", Password: "s3cret-pw"}
		b.Images[service] = image
	}
	return b
}

func TestRunningImageWithOwnCredentialsIsPinnedOnlyByPull(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", "services:\n  web: {image: private, restart: always}\n")
		sync := func(request project.Request) string {
			r := f.newSync(time.Unix(1e9, 0))
			r.in.Source = sourceWithAuth{r.in.Source}
			plan, err := r.plan(request)
			f.must(err)
			if strings.Contains(toJSON(t, plan), "s3cret-pw") {
				t.Error("the plan has the password")
			}
			f.must(r.Apply(r.ctx, r.in, plan, ApplyOptions{}))
			return plan.Record.Images["private"].Reference
		}
		r := f.newSync(time.Unix(1e9, 0))
		r.in.Source = sourceWithAuth{r.in.Source}
		if _, err := r.plan(unattended); err == nil {
			t.Error("a sync would deploy an image that the registry lacks")
		}
		f.nodeLevel = 2
		sync(unattended) // the lookup fails, as on an older node
		f.registry["private"] = newDigest
		if got := sync(unattended); got != "" {
			t.Errorf("a sync has pinned %s, which restarts the service", got)
		}
		if got := sync(project.Request{Unattended: true, Pull: true}); got != "private@"+newDigest {
			t.Errorf("a pull has pinned %q", got)
		}
	})
}

func TestRejectedLoginIsNotAMissingImage(t *testing.T) {
	p := imageLookup{err: cluster.ErrorLoginRejected.Errorf(cluster.CodeNotFound, "renew the login")}.problem(false)
	if p.Code != project.ProblemLoginRejected || !p.Fatal || p.Text != "renew the login" {
		t.Errorf("got %+v", p)
	}
}
