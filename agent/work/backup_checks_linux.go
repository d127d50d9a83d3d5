// This file runs the health checks and commands of a test restore. Its allocation has no address and no
// services, so each check runs until it has passed once, and connects inside the network namespace.

package work

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/agent/work/internal/probe"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/policy/backupaction"
	"github.com/cluster/cluster/internal/storage/backupstream"
	"github.com/cluster/cluster/internal/storage/testrestore"
	"github.com/cluster/cluster/internal/timeutil"
)

func (n *Node) registerBackupTests(mux *http.ServeMux) {
	mux.Handle("/v1/client/volume-space", handleRoute("GET", n.serveVolumeSpace))
	mux.Handle("/v1/client/backup-checks/{alloc}", handleRoute("PUT", n.withAlloc(n.serveBackupChecks)))
}

// serveVolumeSpace returns the size of the file system on which volumes are created.
func (n *Node) serveVolumeSpace(w http.ResponseWriter, r *http.Request) error {
	if err := n.volumes.CheckEnabled(); err != nil {
		return err
	}
	usage, err := diskio.ReadUsage(n.config.VolumeDir)
	if errors.Is(err, fs.ErrNotExist) { // the node has only shared volumes
		usage, err = diskio.ReadUsage(filepath.Dir(n.config.VolumeDir))
	}
	if err != nil {
		return err
	}
	return writeJSON(w, r, testrestore.Space{Free: int64(usage.Free), Total: int64(usage.Total)})
}

func (n *Node) serveBackupChecks(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	var checks testrestore.Checks
	if err := readJSON(r, &checks); err != nil {
		return err
	}
	if rec := run.record(); rec.group() == nil || !rec.Alloc.Job.IsBackupTest() {
		return cluster.Errorf(cluster.CodeRejected, "allocation %s is not a backup test", run.id.Short())
	}
	backupstream.Send(w, func(to io.Writer, _ func(int64)) (string, error) {
		c := backupChecker{run: run}
		if err := c.check(r.Context(), checks); err != nil {
			c.report.Failure = err.Error()
		}
		const maxOutput = 16 << 10
		c.report.Output = c.report.Output[max(0, len(c.report.Output)-maxOutput):]
		return "", json.NewEncoder(to).Encode(c.report)
	})
	return nil
}

// backupChecker checks a test's allocation once. Its errors have no output of tasks, because they are stored.
type backupChecker struct {
	run    *allocRunner
	report testrestore.Report
}

func (c *backupChecker) check(ctx context.Context, checks testrestore.Checks) error {
	for _, s := range c.run.checkStatuses() {
		if s.IsContainerHealth() && s.Status == cluster.CheckSuccess {
			c.report.Passed = append(c.report.Passed, "health check of container "+s.Task)
		}
	}
	slices.Sort(c.report.Passed)
	limited, cancel := context.WithTimeout(ctx, checks.Timeout)
	defer cancel()
	for _, check := range checks.Checks {
		if err := c.await(limited, check); err != nil {
			return err
		}
	}
	if checks.HealthOnly {
		return c.checkRunning()
	}
	for _, t := range c.run.record().group().Tasks {
		if t.IsLongRunning() && t.Action(backupaction.Test) != nil {
			if err := c.runCommand(ctx, "action "+backupaction.Test+" of task "+t.Name, t.Name, execRequest{action: backupaction.Test}); err != nil {
				return err
			}
		}
	}
	if len(checks.Command) > 0 {
		if err := c.runCommand(ctx, "the requested command", checks.Task, execRequest{command: checks.Command}); err != nil {
			return err
		}
	}
	return c.checkRunning()
}

func (c *backupChecker) checkRunning() error {
	if !c.run.record().isServing("") {
		return errors.New("a task has exited")
	}
	return nil
}

// await repeats a check until it passes.
func (c *backupChecker) await(ctx context.Context, check testrestore.Check) error {
	for {
		passed, output := c.probe(ctx, check)
		if passed {
			c.report.Passed = append(c.report.Passed, check.Name)
			return nil
		}
		if err := c.checkRunning(); err != nil {
			return err
		}
		if !timeutil.Sleep(ctx, time.Second) {
			c.report.Output = output
			return fmt.Errorf("%s did not pass in time", check.Name)
		}
	}
}

func (c *backupChecker) probe(ctx context.Context, check testrestore.Check) (passed bool, output string) {
	rec, node := c.run.record(), c.run.node
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cmp.Or(check.Timeout, time.Second)) // keeps the last output
	defer cancel()
	own := allocCheck{owner: check.Owner, task: check.TaskName, portLabel: check.PortLabel, Check: check.Check}
	own.AddressMode = cluster.AddressAlloc
	own, address := own.interpolated(rec.Alloc, node.self.Load(), taskDirs(missingDriver(""), node.allocDir(c.run.id), own.owner))
	if own.Type == cluster.CheckScript {
		status, _, output := c.run.scriptProber(ctx, rec, own, nil)(ctx)
		return status == cluster.CheckSuccess || status == cluster.CheckWarning && own.OnUpdate == cluster.OnUpdateIgnoreWarnings, output
	}
	if rec.Network == nil {
		return false, "the allocation has no network namespace"
	}
	_, port, _ := net.SplitHostPort(address)
	run := node.probe
	if check.IsProbe {
		run = node.probeTask
	}
	status, _, output := run(probe.WithDialer(ctx, loopbackDialer(rec.Network.Namespace)), own.Check, net.JoinHostPort("127.0.0.1", port))
	return status == cluster.CheckSuccess, strings.TrimPrefix(output, "nomad: ")
}

// loopbackDialer ignores the host of an address, so that a redirect cannot lead out of the namespace.
func loopbackDialer(namespace string) probe.Dialer {
	return func(ctx context.Context, _, address string) (conn net.Conn, err error) {
		_, port, _ := net.SplitHostPort(address)
		err = network.InNamespace(namespace, func() (err error) { // for an IP address, the socket is made on this thread
			conn, err = new(net.Dialer).DialContext(ctx, "tcp4", net.JoinHostPort("127.0.0.1", port))
			return err
		})
		return conn, err
	}
}

func (c *backupChecker) runCommand(ctx context.Context, name, task string, request execRequest) error {
	rec := c.run.record()
	i := slices.IndexFunc(rec.Tasks, func(t taskRecord) bool { return t.Name == task })
	if i < 0 {
		return fmt.Errorf("%s has no task %q to run in", name, task)
	}
	ctx, cancel := context.WithTimeout(ctx, testrestore.CommandTimeout)
	defer cancel()
	setup, err := c.run.setupForCheck(ctx, rec, i, nil)
	if err != nil {
		return fmt.Errorf("%s: %w", name, setup.redactor.Err(err))
	}
	line, err := request.commandLine(setup)
	if err != nil {
		return err
	}
	var output outputTail
	exit, err := setup.exec(ctx, driver.ExecRequest{Command: line, Stdout: &output, Stderr: &output})
	c.report.Output += setup.redactor.Text(output.String())
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("%s timed out after %s", name, testrestore.CommandTimeout)
	case err != nil:
		return fmt.Errorf("%s: %w", name, err)
	case !exit.Successful():
		return fmt.Errorf("%s exited with status %d", name, exit.Code)
	}
	c.report.Passed = append(c.report.Passed, name)
	return nil
}
