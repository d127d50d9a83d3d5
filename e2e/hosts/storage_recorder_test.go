//go:build linux

// This file writes to a replicated volume, and checks that acknowledged writes survive.

package hosts

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/internal/vm"
	"github.com/cluster/cluster/internal/replicastatus"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// recorderPort is the port in testdata/storage/recorder.hcl.
const recorderPort = 7000

// workload writes to the recorder on every guest, over links that network faults do not cut. It
// therefore also sees what a deposed primary acknowledges.
type workload struct {
	*storageCluster
	sent         atomic.Int64 // the number of the last record
	acknowledged sync.Map     // from the number of a record to its *guest
}

// startWorkload runs the recorder on a new replicated volume, and writes until the test ends.
func (c *storageCluster) startWorkload() *workload {
	c.t.Helper()
	const dockerfile = "FROM scratch\nCOPY recorder /\nENTRYPOINT [\"/recorder\"]\n"
	dir := c.t.TempDir()
	vm.RunTool(c.t, "cp", filepath.Join(c.dir, "tools/recorder"), "e2e/hosts/testdata/storage/recorder.hcl", dir)
	c.check(os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(dockerfile), 0o644))
	c.cli("image build -memory 128m -t recorder:1 %s", dir)
	c.cli("volume create -name data -replicas 2 -capacity 64MiB")
	c.cli("job run %s/recorder.hcl", dir)

	w, ctx := &workload{storageCluster: c}, c.t.Context()
	var writers sync.WaitGroup
	c.t.Cleanup(writers.Wait)
	for _, g := range c.guests {
		writers.Go(func() {
			for timeutil.Sleep(ctx, 200*time.Millisecond) {
				_ = withRecorder(ctx, g, func(conn net.Conn) error { return w.write(ctx, g, conn) })
			}
		})
	}
	return w
}

func withRecorder(ctx context.Context, g *guest, use func(net.Conn) error) error {
	dialCtx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	conn, err := g.Link.DialContext(dialCtx, "tcp", netip.AddrPortFrom(netip.MustParseAddr(vm.ControlAddress), recorderPort).String())
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	return use(conn)
}

// record ends with a period, so that a torn record does not equal another.
func record(number int64) string { return fmt.Sprintf("%d.\n", number) }

// write sends records until the connection fails.
func (w *workload) write(ctx context.Context, g *guest, conn net.Conn) error {
	for responses := bufio.NewReader(conn); timeutil.Sleep(ctx, 20*time.Millisecond); {
		number := w.sent.Add(1)
		if _, err := io.WriteString(conn, record(number)); err != nil {
			return err
		}
		if _, err := responses.ReadString('\n'); err != nil {
			return err
		}
		w.acknowledged.Store(number, g)
	}
	return ctx.Err()
}

// awaitWrite waits until the guest acknowledges a record that is sent after the call.
func (w *workload) awaitWrite(g *guest) {
	w.t.Helper()
	before := w.sent.Load()
	w.await("a write on "+g.name, func(context.Context) error {
		for number := w.sent.Load(); number > before; number-- {
			if by, _ := w.acknowledged.Load(number); by == g {
				return nil
			}
		}
		return errors.New("none was acknowledged")
	})
	w.logf("%s acknowledges writes", g.name)
}

// checkRecords requires that the guest has every record that was acknowledged before the call.
func (w *workload) checkRecords(g *guest) {
	w.t.Helper()
	missing := map[string]bool{"end\n": true}
	for number := range w.acknowledged.Range {
		missing[record(number.(int64))] = true
	}
	total := len(missing) - 1
	w.check(withRecorder(w.context(), g, func(conn net.Conn) error {
		_, writeErr := fmt.Fprintln(conn)
		stored, err := io.ReadAll(conn)
		for line := range strings.Lines(string(stored)) {
			delete(missing, line)
		}
		return errors.Join(writeErr, err)
	}))
	if len(missing) > 0 {
		w.t.Fatalf("%s lacks %d of %d acknowledged records", g.name, len(missing), total)
	}
	w.logf("%s has all %d acknowledged records", g.name, total)
}

// awaitReplication waits until the state of the volume meets a condition, and returns it.
func (w *workload) awaitReplication(what string, holds func(*cluster.Replication) bool) (r *cluster.Replication) {
	w.t.Helper()
	w.await(what, func(ctx context.Context) error {
		volumes, _, err := w.server().API().Volumes(ctx, api.Query{})
		if len(volumes) != 1 {
			return errors.Join(err, fmt.Errorf("there are %d volumes", len(volumes)))
		}
		v, _, err := w.server().API().Volume(ctx, volumes[0].ID, api.Query{})
		if err != nil {
			return err
		}
		if r = v.Replication; !holds(r) {
			return fmt.Errorf("the state is %+v", *r)
		}
		return nil
	})
	return r
}

// awaitPair waits until the replicas are in sync, and the primary acknowledges writes.
func (w *workload) awaitPair() (primary, secondary *guest) {
	w.t.Helper()
	w.awaitNodes()
	r := w.awaitReplication("replicas in sync", func(r *cluster.Replication) bool {
		_, condition := replicastatus.Summary(r)
		return condition == cluster.ConditionHealthy
	})
	primary = w.find(func(g *guest) bool { return g.id == r.Primary })
	w.awaitWrite(primary)
	return primary, w.find(func(g *guest) bool { return g.id == r.Secondary().NodeID })
}
