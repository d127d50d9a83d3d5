//go:build linux

// This file writes to a volume, and checks that acknowledged writes survive.

package hosts

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/internal/vm"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// recorderPort is the port in testdata/storage/recorder.hcl.
const recorderPort = 7000

// workload writes to the recorder on every guest, over links that network faults do not cut. It
// therefore also sees what a deposed primary acknowledges.
type workload struct {
	*storageCluster
	port         uint16
	sent         atomic.Int64 // the number of the last record
	acknowledged sync.Map     // from the number of a record to its *guest
	interrupted  atomic.Int64 // the connections to a recorder that have ended
}

// startWorkload runs the recorder on a new replicated volume, and writes until the test ends. flags
// replace the capacity in `volume create`.
func (c *storageCluster) startWorkload(flags ...string) *workload {
	c.t.Helper()
	c.pushRecorder()
	vm.RunTool(c.t, "cp", "e2e/hosts/testdata/storage/recorder.hcl", c.dir)
	c.cli("volume create -name data -replicas 2 %s", cmp.Or(strings.Join(flags, " "), "-capacity 64MiB"))
	c.cli("job run recorder.hcl")
	return c.startWriters(recorderPort)
}

func (c *storageCluster) pushRecorder() {
	c.t.Helper()
	const pack = `. e2e/testdata/pack-image.sh; cd "$0"
		mkdir recorder; cp "$1" recorder; GOARCH=amd64 pack recorder '{"Entrypoint":["/recorder"]}'`
	dir := c.t.TempDir()
	vm.RunTool(c.t, "sh", "-ec", pack, dir, filepath.Join(c.dir, "tools/recorder"))
	c.cli("image push -file %s/recorder.tar recorder:1", dir)
}

// startWriters writes to the recorder at a port until the test ends.
func (c *storageCluster) startWriters(port uint16) *workload {
	w, ctx := &workload{storageCluster: c, port: port}, c.t.Context()
	var writers sync.WaitGroup
	c.t.Cleanup(writers.Wait)
	for _, g := range c.guests {
		writers.Go(func() {
			for timeutil.Sleep(ctx, 200*time.Millisecond) {
				_ = w.withRecorder(ctx, g, func(conn net.Conn) error { return w.write(ctx, g, conn) })
			}
		})
	}
	return w
}

func (w *workload) withRecorder(ctx context.Context, g *guest, use func(net.Conn) error) error {
	conn, err := g.dial(ctx, w.port)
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
	defer w.interrupted.Add(1)
	for responses := bufio.NewReader(conn); timeutil.Sleep(ctx, 200*time.Millisecond); {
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

// writerSince returns a guest that has acknowledged a record after the one with that number, or nil.
func (w *workload) writerSince(before int64) *guest {
	for number := w.sent.Load(); number > before; number-- {
		if by, found := w.acknowledged.Load(number); found {
			return by.(*guest)
		}
	}
	return nil
}

// awaitWrite waits until the guest acknowledges a record that is sent after the call.
func (w *workload) awaitWrite(g *guest) {
	w.t.Helper()
	before := w.sent.Load()
	w.await("a write on "+g.name, func(context.Context) error {
		if w.writerSince(before) != g {
			return errors.New("none was acknowledged")
		}
		return nil
	})
	if w.faultAt.IsZero() {
		w.logf("%s acknowledges writes", g.name)
	} else {
		w.logf("%s acknowledges writes, %.1f s after the fault", g.name, time.Since(w.faultAt).Seconds())
	}
}

// checkNoWriteSince requires that no record after the one with that number was acknowledged.
func (w *workload) checkNoWriteSince(before int64) {
	w.t.Helper()
	if g := w.writerSince(before); g != nil {
		w.t.Fatalf("%s has acknowledged a write, but the volume must wait", g.name)
	}
}

// checkRecords requires that the guest has every record that was acknowledged before the call.
func (w *workload) checkRecords(g *guest) {
	w.t.Helper()
	missing := map[string]int64{}
	for number := range w.acknowledged.Range {
		missing[record(number.(int64))] = number.(int64)
	}
	total := len(missing)
	var stored []byte
	w.await("the records of "+g.name, func(ctx context.Context) error {
		return w.withRecorder(ctx, g, func(conn net.Conn) (err error) {
			fmt.Fprintln(conn)
			if stored, err = io.ReadAll(conn); !bytes.HasSuffix(stored, []byte("end\n")) {
				return errors.Join(err, errors.New("the list is incomplete"))
			}
			return nil
		})
	})
	for line := range strings.Lines(string(stored)) {
		delete(missing, line)
	}
	if len(missing) > 0 {
		w.t.Fatalf("%s lacks %d of %d acknowledged records: %v", g.name, len(missing), total, slices.Sorted(maps.Values(missing)))
	}
	w.logf("%s has all %d acknowledged records", g.name, total)
}

// awaitProblem waits until the cluster has a problem with one of the codes, and returns it.
func (c *storageCluster) awaitProblem(codes ...api.ProblemCode) (found api.Problem) {
	c.t.Helper()
	c.await(fmt.Sprint("the problem ", codes), func(ctx context.Context) error {
		list, err := c.server().API().Problems(ctx, api.Query{})
		if err != nil {
			return err
		}
		i := slices.IndexFunc(list.Problems, func(p api.Problem) bool { return slices.Contains(codes, p.Code) })
		if i < 0 {
			return fmt.Errorf("the problems are %+v", list.Problems)
		}
		found = list.Problems[i]
		return nil
	})
	c.logf("%s: %s", found.Title, found.Detail)
	return found
}

// awaitReplication waits until the state of the volume meets a condition, and returns it.
func (w *workload) awaitReplication(what string, holds func(*cluster.Replication) bool) (r *cluster.Replication) {
	w.t.Helper()
	w.await(what, func(ctx context.Context) error {
		volumes, _, err := w.server().API().Volumes(ctx, api.Query{})
		volumes = slices.DeleteFunc(volumes, func(v api.VolumeStub) bool { return v.Name != "data" })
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
	// The record can still be from before a short fault. Once a new write is acknowledged, either both
	// replicas have it, or the record shows that they do not.
	before := w.sent.Load()
	w.await("a write", func(context.Context) error {
		if w.writerSince(before) == nil {
			return errors.New("none was acknowledged")
		}
		return nil
	})
	r := w.awaitReplication("replicas in sync", func(r *cluster.Replication) bool {
		_, condition := volumestatus.Summary(r)
		return condition == cluster.ConditionHealthy
	})
	primary = w.find(func(g *guest) bool { return g.id == r.Primary })
	w.awaitWrite(primary)
	return primary, w.find(func(g *guest) bool { return g.id == r.Secondary().NodeID })
}

// checkRecovery ends all faults. It requires that the volume then recovers without an operator, with
// every acknowledged record on identical replicas.
func (w *workload) checkRecovery() {
	w.t.Helper()
	w.heal()
	primary, _ := w.awaitPair()
	w.checkRecords(primary)
	w.cli("volume compare data")
	for _, g := range w.guests {
		console, err := os.ReadFile(filepath.Join(w.dir, g.name+".console"))
		w.check(err)
		if line := kernelError.Find(console); line != nil {
			w.t.Fatalf("the kernel of %s has logged %q", g.name, line)
		}
	}
}

var kernelError = regexp.MustCompile(`.*(aborted local request|BUG|Kernel panic|Split-Brain).*`)
