package deploy

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/project"
)

func TestMissingSecretBlocksOnlyItsServices(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", `secrets: {key: {environment: UNSET_KEY}}
configs: {site: {file: missing.conf}}
services:
  db: {image: app}
  web: {image: app, secrets: [key], configs: [site]}
  worker: {image: app, secrets: [key]}`)
		f.must(f.newRun().upWith(project.Request{Services: []string{"db"}}))
		f.expect("shop-db.*running")
		for service, problems := range map[string]int{"web": 2, "worker": 1, "web worker": 2} {
			_, err := f.newRun().plan(project.Request{Services: strings.Fields(service)})
			if got := wantError[*project.InvalidError](t, err).Problems; len(got) != problems {
				t.Errorf("%s: problems = %v, want %d", service, got, problems)
			}
		}
	})
}
