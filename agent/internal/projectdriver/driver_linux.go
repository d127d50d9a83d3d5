// This file implements the task driver: the life of a run's task and of its files.

package projectdriver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/cluster/cluster/agent/artifact"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/container/apparmor"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/api"
)

// Config configures a [Driver].
type Config struct {
	Dir       string // created when the first task starts
	Processes rawexec.Processes
	Fetcher   *artifact.Fetcher
	Logger    *slog.Logger
}

// Driver runs the tasks of project runs. The caller must report process exits to Tasks.
type Driver struct {
	Tasks *rawexec.Driver // manages tasks after they have started

	config    Config
	servers   atomic.Pointer[api.Client]
	profiles  apparmor.Loader
	checkouts *checkoutCache
	tempLimit int64 // in bytes
}

var (
	_ driver.Driver              = (*Driver)(nil)
	_ driver.Mounter             = (*Driver)(nil)
	_ driver.Cleaner             = (*Driver)(nil)
	_ driver.DefaultUserProvider = (*Driver)(nil)
	_ driver.ScratchDirProvider  = (*Driver)(nil)
)

// New returns a driver. It does not access the host yet.
func New(c Config) *Driver {
	return &Driver{config: c, tempLimit: maxTempBytes,
		checkouts: &checkoutCache{dir: filepath.Join(c.Dir, "checkouts"), fetcher: c.Fetcher, logger: c.Logger, maxBytes: maxCacheBytes,
			fetching: map[cacheKey]chan struct{}{}},
		Tasks: rawexec.New(rawexec.Config{Name: syncjob.Driver, Processes: c.Processes, Options: rawexec.Options{Enabled: true}})}
}

// SetAPI sets the client that calls the servers as this node. It must be called before Start.
func (d *Driver) SetAPI(client *api.Client) { d.servers.Store(client) }

// available returns why the node cannot start the container, or nil.
func (d *Driver) available() error {
	runner, ok := d.config.Processes.(rawexec.ContainerRunner)
	if !ok {
		return errors.New("no container runtime is available")
	}
	if err := runner.Boxes(); err != nil {
		return err
	}
	if checker, ok := d.config.Processes.(rawexec.ContainerChecker); ok {
		return checker.CheckContainerStart()
	}
	return nil
}

// Fingerprint implements driver.Driver.
func (d *Driver) Fingerprint(context.Context) cluster.DriverState {
	if err := d.available(); err != nil {
		return cluster.DriverState{HealthDescription: err.Error()}
	}
	attributes := map[string]string{"driver." + syncjob.Driver: "1"}
	if _, err := exec.LookPath("git"); err == nil {
		attributes[syncjob.GitAttribute] = "1"
	}
	return cluster.DriverState{Detected: true, Healthy: true, HealthDescription: "Healthy", Attributes: attributes}
}

// Mounts implements driver.Mounter, so that the allocation directory is closed to the host's users. Only
// the secrets directory is mounted.
func (d *Driver) Mounts() driver.Mounts {
	return driver.Mounts{AllocDir: "/alloc", LocalDir: "/local", SecretsDir: socketDir}
}

// User implements driver.DefaultUserProvider.
func (d *Driver) User() string { return nobody }

// Scratch implements driver.ScratchDirProvider.
func (d *Driver) Scratch(id string) string { return string(d.dirOf(id)) }

func (d *Driver) dirOf(id string) runDir {
	return runDir(filepath.Join(d.config.Dir, url.PathEscape(id)))
}

// Start implements driver.Driver. Its failures are permanent, because the leader decides about retries.
func (d *Driver) Start(ctx context.Context, t driver.Task, notice func(string)) error {
	running, err := d.config.Processes.List(ctx)
	if err != nil || slices.ContainsFunc(running, func(s rawexec.Status) bool { return s.ID == t.ID }) {
		return err
	}
	dir := d.dirOf(t.ID)
	process, err := d.prepare(ctx, t, dir, notice)
	if err != nil {
		return startError(ctx, errors.Join(err, dir.remove()))
	}
	if err := d.config.Processes.Start(ctx, process); err != nil {
		if ctx.Err() == nil { // otherwise the task may be running
			err = errors.Join(err, dir.remove())
		}
		return startError(ctx, fmt.Errorf("start the run's container: %w", err))
	}
	return nil
}

// startError marks err as permanent, unless the start was aborted, as by an agent restart.
func startError(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return err
	}
	return driver.Invalidf("%w", err)
}

// prepare writes the task's files, and returns its process.
func (d *Driver) prepare(ctx context.Context, t driver.Task, dir runDir, notice func(string)) (p rawexec.Process, err error) {
	if err := d.available(); err != nil {
		return p, err
	}
	var input api.ProjectRunInput
	query := api.Query{Params: url.Values{"alloc": {t.AllocID.String()}}}
	if _, err := d.servers.Load().Get(ctx, api.SelfProjectRun.URL(t.NodeID.String()), query, &input); err != nil {
		return p, fmt.Errorf("read the run from the servers: %w", err)
	}
	if err := dir.create(); err != nil {
		return p, fmt.Errorf("create the run's directory: %w", err)
	}
	if input.Git != nil {
		checkout, err := d.checkouts.checkOut(ctx, t.Namespace, *input.Git, dir.source(), notice)
		if err != nil {
			return p, err
		}
		input.Spec.Commit, input.Spec.MissingSubmodules = &checkout.Commit, checkout.Missing
		for _, warning := range checkout.Warnings {
			driver.Warn(notice, warning)
		}
	} else if err := dir.writeSource(input.Files); err != nil {
		return p, fmt.Errorf("write the project's files: %w", err)
	}
	if err := dir.writeSpec(input.Spec); err != nil {
		return p, fmt.Errorf("write the run's settings: %w", err)
	}
	binary, err := provideBinary(dir)
	if err != nil {
		return p, fmt.Errorf("add this binary to the run's container: %w", err)
	}
	p = newProcess(t, dir, binary, d.tempLimit)
	p.Box.AppArmor = d.profiles.Ensure(apparmor.Default, d.config.Logger)
	return p, nil
}

// Signal implements driver.Driver.
func (d *Driver) Signal(ctx context.Context, id, signal string) error {
	return d.Tasks.Signal(ctx, id, signal)
}

// Stats implements driver.Driver.
func (d *Driver) Stats(ctx context.Context, id string) (driver.Stats, error) {
	return d.Tasks.Stats(ctx, id)
}

// Destroy implements driver.Driver.
func (d *Driver) Destroy(ctx context.Context, id string) error {
	if err := d.Tasks.Destroy(ctx, id); err != nil {
		return err
	}
	return d.dirOf(id).remove()
}

// Run implements driver.Cleaner. It removes the files of runs that the node has forgotten, which only a
// crash leaves behind, and the checkouts that an earlier agent has cached.
func (d *Driver) Run(ctx context.Context, known func(alloc cluster.ID) bool) {
	d.checkouts.prune()
	entries, _ := os.ReadDir(d.config.Dir) // missing before the first run
	for _, entry := range entries {
		id, _ := url.PathUnescape(entry.Name())
		text, _, _ := strings.Cut(id, "/")
		if alloc, err := cluster.ParseID(text); err != nil || known(alloc) {
			continue
		}
		if err := d.Destroy(ctx, id); err != nil && ctx.Err() == nil {
			d.config.Logger.Warn("cannot remove the files of a project's run; retrying when the agent restarts", "dir", d.dirOf(id), "err", err)
		}
	}
}
