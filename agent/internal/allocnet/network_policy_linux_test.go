package allocnet

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// TestRulesAreTakenBackThoughTheDiskIsFull: what holds is what was told last, and a later agent begins with it once the disk can be written.
func TestRulesAreTakenBackThoughTheDiskIsFull(t *testing.T) {
	folder := filepath.Join(t.TempDir(), "folder")
	file := filepath.Join(folder, "rules.json")
	open := func() *callGuard { return openCallGuard(&callGuard{file: file, log: slog.New(slog.DiscardHandler)}) }
	g := open()
	rules := func(action string) cluster.ServiceRules {
		return cluster.ServiceRules{Rules: []cluster.ServiceRule{{Action: action}}}
	}
	for _, c := range []struct {
		action   string
		writable bool
	}{{cluster.CallsAllowed, true}, {cluster.CallsDenied, false}, {cluster.CallsAllowed, false}, {cluster.CallsDenied, false}, {cluster.CallsDenied, true}} {
		err := os.RemoveAll(folder)
		if c.writable {
			err = os.Mkdir(folder, 0o700)
		}
		if err != nil {
			t.Fatal(err)
		}
		g.use(rules(c.action))
		if g.rules.Deny() != (c.action == cluster.CallsDenied) {
			t.Errorf("%+v holds after %q was told", g.rules, c.action)
		}
	}
	if later := open(); !slices.Equal(later.rules.Rules, rules(cluster.CallsDenied).Rules) {
		t.Errorf("a later agent begins with %+v", later.rules)
	}
}
