package accesscmd

import "testing"

func TestPipelineCommandFitsTheFirstPermission(t *testing.T) {
	for want, g := range map[string]grant{
		"cluster up":                 {permissions: "manage projects", namespace: "default"},
		"cluster up -namespace shop": {permissions: "manage projects,exec", namespace: "shop"},
		"cluster job run api.hcl":    {permissions: "deploy api", namespace: "default"},
	} {
		if got := g.deployCommand(); got != want {
			t.Errorf("-may %q: got %q, want %q", g.permissions, got, want)
		}
	}
}
