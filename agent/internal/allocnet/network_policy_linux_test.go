package allocnet

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// The latest rules apply even if they cannot be cached, and a later agent starts with them once the
// disk is writable.
func TestPolicyAppliesWhenCacheWriteFails(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "folder")
	file := filepath.Join(dir, "rules.json")
	open := func() *policyEnforcer {
		return newPolicyEnforcer(&policyEnforcer{file: file, log: slog.New(slog.DiscardHandler)})
	}
	enforcer := open()
	rules := func(action string) cluster.ServiceRules {
		return cluster.ServiceRules{Rules: []cluster.ServiceRule{{Action: action}}}
	}
	for _, c := range []struct {
		action   string
		writable bool
	}{{cluster.CallsAllowed, true}, {cluster.CallsDenied, false}, {cluster.CallsAllowed, false}, {cluster.CallsDenied, false}, {cluster.CallsDenied, true}} {
		err := os.RemoveAll(dir)
		if c.writable {
			err = os.Mkdir(dir, 0o700)
		}
		if err != nil {
			t.Fatal(err)
		}
		enforcer.setRules(rules(c.action))
		if enforcer.rules.Deny() != (c.action == cluster.CallsDenied) {
			t.Errorf("rules = %+v, want the default action %q", enforcer.rules, c.action)
		}
	}
	if later := open(); !slices.Equal(later.rules.Rules, rules(cluster.CallsDenied).Rules) {
		t.Errorf("rules after a restart = %+v, want the deny rules", later.rules)
	}
}
