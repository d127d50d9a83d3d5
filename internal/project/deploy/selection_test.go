package deploy

import (
	"context"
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

func TestConditionsAreRecordedWithoutTouchingOlderDeployments(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		const recorded = `"Dependencies":{"shop-web":.{"Service":"db","Condition":"service_healthy","Restart":true`
		f.deployShop()
		f.expect(recorded)

		r := f.newRun()
		f.must(r.withLock(r.ctx, func(ctx context.Context) error { // as version 0.3.0 has stored it
			clear(r.record.Dependencies)
			return r.saveRecord(ctx)
		}))
		r = f.newRun()
		r.forbidWrites()
		f.must(r.up())
		f.must(f.newRun().upWith(project.Request{Recreate: true}))
		f.expect(recorded)
	})
}
