//go:build linux

package docker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/drivertest"
)

type waitResult struct {
	exit driver.Exit
	err  error
}

// waitFor calls Wait in the background, limited to testTimeout.
func waitFor(t *testing.T, d *Driver, id string) <-chan waitResult {
	t.Helper()
	ctx, cancel := context.WithTimeoutCause(t.Context(), testTimeout, errors.New("the test has waited for too long"))
	c := make(chan waitResult, 1)
	var group sync.WaitGroup
	t.Cleanup(group.Wait)
	group.Go(func() {
		defer cancel()
		exit, err := d.Wait(ctx, id)
		c <- waitResult{exit, err}
	})
	return c
}

// TestEngineRestartLive restarts an engine with live restore. The task and its output are
// unaffected.
func TestEngineRestartLive(t *testing.T) {
	t.Parallel()
	engine := newDockerd(t, true)
	t.Cleanup(func() {
		if err := engine.destroy(); err != nil {
			t.Error(err)
		}
	})
	d := newTestDriver(t, Config{Options: testOptions(engine.endpoint()), Dir: t.TempDir()})
	task := probeTask(t, d)
	clock, err := os.Create(filepath.Join(task.AllocDir, "data/ticks"))
	if err != nil {
		t.Fatal(err)
	}
	defer clock.Close()
	setProbeCommand(&task, "ticks", "60", "/alloc/data/ticks")
	if err := d.Start(t.Context(), task, nil); err != nil {
		t.Fatal(err)
	}
	done := waitFor(t, d, task.ID)
	tick := func(to int) {
		t.Helper()
		clock.WriteString(strings.Repeat(".", 20))
		drivertest.Await(t, fmt.Sprintf("there are %d lines", to), func() bool {
			return strings.Count(drivertest.Output(t, task, "stdout"), "\n") == to
		})
	}
	tick(20)
	engine.mustStop(t)
	state := d.Fingerprint(t.Context())
	if state.Healthy || !strings.Contains(state.HealthDescription, engine.endpoint()) {
		t.Errorf("state without the engine = %+v, want unhealthy", state)
	}
	if _, err := d.Stats(t.Context(), task.ID); err == nil {
		t.Error("Stats succeeded without an engine")
	}
	select {
	case o := <-done:
		t.Fatalf("the wait returned %+v while the engine is down", o)
	default:
	}
	engine.start(t)
	tick(40)
	tick(60)
	if o := <-done; o.err != nil || o.exit.Code != 9 {
		t.Errorf("result = %+v, want exit code 9", o)
	}
	if state := d.Fingerprint(t.Context()); !state.Healthy {
		t.Errorf("state after the engine returned = %+v, want healthy", state)
	}
}

// TestEngineRestartDead restarts an engine that stops its containers. The exit is reported once it
// is back.
func TestEngineRestartDead(t *testing.T) {
	t.Parallel()
	engine := newDockerd(t, false)
	t.Cleanup(func() {
		if err := engine.destroy(); err != nil {
			t.Error(err)
		}
	})
	d := newTestDriver(t, Config{Options: testOptions(engine.endpoint()), Dir: t.TempDir()})
	task := probeTask(t, d, "serve")
	if err := d.Start(t.Context(), task, nil); err != nil {
		t.Fatal(err)
	}
	drivertest.Await(t, "the task serves", func() bool {
		exit := waitFor(t, d, task.ID)
		select {
		case o := <-exit:
			t.Fatalf("Wait returned early with %+v", o)
		case <-time.After(50 * time.Millisecond):
		}
		return drivertest.Output(t, task, "stdout") == "ready\n"
	})
	done := waitFor(t, d, task.ID)
	engine.mustStop(t)
	engine.start(t)
	if o := <-done; o.err != nil || o.exit.Code != 7 || !o.exit.Interrupted {
		t.Errorf("result = %+v, want exit code 7 and Interrupted", o)
	}
	if got, want := drivertest.Output(t, task, "stdout"), "ready\ngot terminated\n"; got != want {
		t.Errorf("output %q, want %q", got, want)
	}
	if restarted, err := d.engine.restartedSince(t.Context(), time.Now()); restarted || err != nil {
		t.Errorf("a later exit counts as interrupted: %v, %v", restarted, err)
	}
}

// TestEngineRestartInNetwork checks that containers started after an engine restart join the same
// allocation network.
func TestEngineRestartInNetwork(t *testing.T) {
	t.Parallel()
	for name, live := range map[string]bool{"live": true, "dead": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			engine := newDockerd(t, live)
			t.Cleanup(func() {
				if err := engine.destroy(); err != nil {
					t.Error(err)
				}
			})
			d := newTestDriver(t, Config{Options: testOptions(engine.endpoint()), Dir: t.TempDir()})
			first := networkTask(t, d, "serve")
			mustStart(t, d, first)
			done := waitFor(t, d, first.ID)
			waitReady(t, first)
			if used, err := d.Stats(t.Context(), first.ID); err != nil || used.Network == nil {
				t.Errorf("no network stats: %+v, %v", used, err)
			}
			engine.mustStop(t)
			engine.start(t)
			later := first
			setProbeCommand(&later, "network")
			later.Name, later.ID = "later", first.ID+"1"
			t.Cleanup(func() {
				if err := d.Destroy(context.Background(), later.ID); err != nil {
					t.Error(err)
				}
			})
			mustStart(t, d, later)
			if exit, err := d.Wait(t.Context(), later.ID); err != nil || !exit.Successful() {
				t.Errorf("got %+v, %v; want success", exit, err)
			}
			info, err := os.Stat(first.Network.Namespace)
			if err != nil {
				t.Fatal(err)
			}
			if want := fmt.Sprintf("net:[%d]", info.Sys().(*syscall.Stat_t).Ino); !strings.Contains(drivertest.Output(t, later, "stdout"), want) {
				t.Errorf("output = %s, want %s", drivertest.Output(t, later, "stdout"), want)
			}
			select {
			case o := <-done:
				if live {
					t.Errorf("the task exited with %+v despite live restore", o)
				}
			default:
			}
		})
	}
}
