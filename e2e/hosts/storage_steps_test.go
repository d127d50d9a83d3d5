//go:build linux

// This file has the helpers of tests that operate on volumes with the CLI.

package hosts

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/internal/vm"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// volumeSteps runs subtests in order on one cluster.
type volumeSteps struct{ *storageCluster }

// step runs a subtest, and ends the test if it fails.
func (c volumeSteps) step(name string, run func()) {
	parent := c.t
	passed := parent.Run(name, func(t *testing.T) {
		c.t = t
		defer func() { c.t = parent }()
		run()
	})
	if !passed {
		parent.FailNow()
	}
}

// pushImage uploads an image that e2e/testdata/compose/images makes from this host's packages. env has
// further variables for that script.
func (c volumeSteps) pushImage(name, tag string, env ...string) {
	c.t.Helper()
	dir := c.t.TempDir()
	vm.RunTool(c.t, "env", append(env, "sh", "-c", `script=$PWD/e2e/testdata/compose/images; cd "$0" && GOARCH=amd64 sh "$script" "$1"`, dir, name)...)
	c.cli("image push -file %s %s:%s", filepath.Join(dir, name+".tar"), name, tag)
}

// refused requires that a command fails with a message that contains want.
func (c volumeSteps) refused(want, format string, args ...any) {
	c.t.Helper()
	out, err := c.tryCLI(format, args...)
	if err == nil || !strings.Contains(err.Error(), want) {
		c.t.Fatalf("got the error %v, want %q\n%s", err, want, out)
	}
	c.logf("%v", err)
}

// awaitVolume waits until the named volume meets a condition, and returns it.
func (c volumeSteps) awaitVolume(name, what string, holds func(*cluster.Volume) bool) (v *cluster.Volume) {
	c.t.Helper()
	c.await(fmt.Sprintf("volume %s to be %s", name, what), func(ctx context.Context) error {
		volumes, _, err := c.server().API().Volumes(ctx, api.Query{})
		if err != nil {
			return err
		}
		for _, stub := range volumes {
			if stub.Name != name {
				continue
			}
			view, _, err := c.server().API().Volume(ctx, stub.ID, api.Query{})
			if err != nil {
				return err
			}
			if v = view.Volume; holds(v) {
				return nil
			}
			state, _ := json.Marshal(v)
			return fmt.Errorf("it is %s", state)
		}
		return fmt.Errorf("it is not among the %d volumes", len(volumes))
	})
	return v
}

// volumeHosts is a replicated volume with its guests.
type volumeHosts struct {
	*cluster.Volume
	primary, secondary, spare *guest
	path                      string // of the data on the primary
}

// awaitInSync waits until the volume is mounted, and has exactly two replicas, which are in sync.
func (c volumeSteps) awaitInSync(name string) volumeHosts {
	c.t.Helper()
	v := c.awaitVolume(name, "in sync", func(v *cluster.Volume) bool {
		if v.Replication == nil || !volumestatus.Provisioned(v) || len(v.Replication.Stored()) != 2 {
			return false
		}
		_, condition := volumestatus.Summary(v.Replication)
		return condition == cluster.ConditionHealthy
	})
	r := v.Replication
	return volumeHosts{
		Volume: v, path: volumestatus.PrimaryStatus(r).MountPath,
		primary:   c.find(func(g *guest) bool { return g.id == r.Primary }),
		secondary: c.find(func(g *guest) bool { return g.id == r.Secondary().NodeID }),
		spare:     c.find(func(g *guest) bool { return r.On(g.id) == nil }),
	}
}

// awaitScript repeats a script on a guest until it succeeds.
func (c volumeSteps) awaitScript(g *guest, format string, args ...any) {
	c.t.Helper()
	c.await("a script to succeed", func(ctx context.Context) error {
		out, err := g.Run(ctx, fmt.Sprintf(format, args...))
		if err != nil {
			timeutil.Sleep(ctx, pollInterval)
			return fmt.Errorf("%w\n%s", err, out)
		}
		return nil
	})
}
