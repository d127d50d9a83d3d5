package tunnel

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/lan"
)

// Each change gets a new watcher. A running tunnel would hide a missed one, because the events of its
// previous repair cause another.
func TestChangesToOwnTablesAreSignaled(t *testing.T) {
	t.Parallel()
	host, err := lan.New(t, lan.Config{}).Machine("host")
	check(t, err)
	run := func(script string) {
		t.Helper()
		if out, err := host.Command(t.Context(), "sh", "-ec", script).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
	}
	tunnel := &Tunnel{config: Config{Link: "tunnel0", Log: slog.New(slog.DiscardHandler)}}
	for _, table := range []string{tunnel.guardTable().Name, portGuardTable(tunnel.config.Link).Name} {
		for _, change := range []string{"nft list ruleset | nft -f -", "nft flush table inet " + table, "nft flush ruleset"} {
			run("nft flush ruleset; nft 'table inet " + table + " { chain c { accept; }; }'")
			ctx, cancel := context.WithCancel(t.Context())
			var watchers sync.WaitGroup
			changed := make(chan struct{}, 1)
			check(t, host.Do(func() error { tunnel.watchHost(ctx, &watchers, changed); return nil }))
			run(change)
			select {
			case <-changed:
			case <-time.After(time.Minute):
				t.Errorf("table %s: no signal after `%s`", table, change)
			}
			cancel()
			watchers.Wait()
		}
	}
}
