package project

import (
	"reflect"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestTaskAuthReadsOnlyLiteralsAndTheJobsOwnVariable(t *testing.T) {
	block := func(password string) map[string]any { return map[string]any{"username": "ci", "password": password} }
	secrets := []cluster.Secret{{Name: "own", Path: VariablePath("web")}, {Name: "other", Path: VariablePath("db")}}
	for name, c := range map[string]struct {
		auth any
		want *RegistryAuth
	}{
		"no block":         {nil, nil},
		"literal":          {block("pw"), &RegistryAuth{"ci", "pw"}},
		"list of blocks":   {[]any{block("pw")}, &RegistryAuth{"ci", "pw"}},
		"own variable":     {block("${secret.own.pull.password}"), &RegistryAuth{"ci", "stored"}},
		"missing item":     {block("${secret.own.missing}"), nil},
		"another variable": {block("${secret.other.pull.password}"), nil},
		"environment":      {block("${PASSWORD}"), nil},
	} {
		task := &cluster.Task{Config: map[string]any{"auth": c.auth}, Secrets: secrets}
		if got := TaskAuth("web", task, map[string]string{"pull.password": "stored"}); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
