// This file runs the backups and restores that users request, in the background.

package autobackup

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// volumeStore is the node that holds the volumes.
type volumeStore interface {
	volumeSource
	VolumesUsedWith(cluster.Volume) []cluster.Volume
	Volume(cluster.ID) (cluster.Volume, error)
	RestoreVolume(ctx context.Context, v cluster.Volume, replace bool, open func() (io.Reader, error)) (volume.Sum, error)
}

// Operations runs requested backups and restores while [RunVolumes] runs. A volume has at most one
// at a time, scheduled backups included. It is safe for concurrent use, and the zero value is ready.
type Operations struct {
	backups, restores sync.WaitGroup

	mu      sync.Mutex
	env     *operationEnv             // nil unless RunVolumes runs
	busy    map[cluster.ID]string     // what is running, by volume
	latest  map[cluster.ID]*operation // by volume
	written []writtenBackup           // requested backups that the schedule has not seen yet
	failing map[cluster.ID]bool       // the volumes whose last backup has failed
}

// operationEnv is what operations need from RunVolumes.
type operationEnv struct {
	ctx         context.Context // operations outlive their requests
	schedule    config.VolumeBackup
	assignments *assignmentCache
	node        volumeStore
	tracker     *Tracker
	report      func(context.Context, cluster.Volume, cluster.VolumeBackup)
	restic      *Restic
}

// plan returns the volume's current plan, or its last one while the servers do not respond.
func (env *operationEnv) plan(ctx context.Context, v cluster.Volume) volumePlan {
	all, _ := env.assignments.refresh(ctx)
	return planFor(env.schedule, all, v)
}

// operation is one requested backup or restore.
type operation struct {
	bytes, pause atomic.Int64
	done         chan struct{}       // closed when state and err are final
	state        api.VolumeOperation // guarded by Operations.mu
	scheduled    time.Time           // see writtenBackup
	err          error
}

// writtenBackup is the outcome of a requested backup.
type writtenBackup struct {
	volume cluster.ID
	name   string
	failed bool
	// scheduled is set if it has joined the scheduled backup of another volume, at that time.
	scheduled time.Time
}

// restoreStopTimeout limits the wait for a canceled restore, which may be blocked on a dead share.
// Exiting without it is as safe as a crash.
const restoreStopTimeout = 10 * time.Second

// accept allows operations until stop is called. stop waits for them, so env.ctx must be done.
func (o *Operations) accept(env *operationEnv) (stop func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.env = env
	return func() {
		o.mu.Lock()
		o.env = nil
		o.mu.Unlock()
		o.backups.Wait()
		_ = new(diskio.Queue).Do(restoreStopTimeout, func() error { o.restores.Wait(); return nil })
	}
}

var errNotRunning = cluster.Errorf(cluster.CodeUnavailable, "the node's agent is starting or stopping: try again in a moment")

func (o *Operations) environment() (*operationEnv, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.env == nil {
		return nil, errNotRunning
	}
	return o.env, nil
}

// reserve marks the volume as busy with what, until release. It fails if the volume is busy.
func (o *Operations) reserve(v cluster.Volume, what string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.reserveLocked(v, what)
}

func (o *Operations) reserveLocked(v cluster.Volume, what string) error {
	const format = "%s of volume %q is in progress: wait until it is done"
	switch other := o.busy[v.ID]; other {
	case scheduledBackup, requestedBackup:
		return cluster.ErrorBackupInProgress.Errorf(cluster.CodeRejected, format, other, v.Name)
	case requestedRestore:
		return cluster.Errorf(cluster.CodeRejected, format, other, v.Name)
	}
	if o.busy == nil {
		o.busy, o.latest, o.failing = map[cluster.ID]string{}, map[cluster.ID]*operation{}, map[cluster.ID]bool{}
	}
	o.busy[v.ID] = what
	return nil
}

func (o *Operations) release(v cluster.Volume) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.busy, v.ID)
}

// takeWritten returns the requested backups that have finished since the last call.
func (o *Operations) takeWritten() (written []writtenBackup) {
	o.mu.Lock()
	defer o.mu.Unlock()
	written, o.written = o.written, nil
	return written
}

// The entries in busy.
const (
	scheduledBackup  = "a scheduled backup" // or any other work of the schedule
	requestedBackup  = "a backup"
	requestedRestore = "a restore"
)

// awaitSchedule waits briefly while the schedule works on the volume, because it often only checks
// whether a backup is due.
func (o *Operations) awaitSchedule(v cluster.Volume) {
	for deadline := time.Now().Add(resultWait); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		o.mu.Lock()
		scheduled := o.busy[v.ID] == scheduledBackup
		o.mu.Unlock()
		if !scheduled {
			return
		}
	}
}

// start runs do in the background as the volume's operation.
func (o *Operations) start(v cluster.Volume, state api.VolumeOperation, do func(*operation) (warning string, err error)) (*operation, error) {
	what, group := requestedBackup, &o.backups
	if state.Restore {
		what, group = requestedRestore, &o.restores
	}
	o.awaitSchedule(v)
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.env == nil {
		return nil, errNotRunning
	}
	if err := o.reserveLocked(v, what); err != nil {
		return nil, err
	}
	op := &operation{state: state, done: make(chan struct{})}
	o.latest[v.ID] = op
	group.Go(func() {
		defer close(op.done)
		warning, err := do(op)
		o.mu.Lock()
		defer o.mu.Unlock()
		delete(o.busy, v.ID)
		if op.state.Finished, op.state.Warning, op.err = time.Now(), warning, err; err != nil {
			op.state.Error, op.state.ErrorReason = err.Error(), cluster.ReasonOf(err)
		}
		if !state.Restore {
			o.written = append(o.written, writtenBackup{v.ID, state.Backup, err != nil, op.scheduled})
		}
	})
	return op, nil
}

// stateOf returns the operation's current state.
func (o *Operations) stateOf(op *operation) *api.VolumeOperation {
	o.mu.Lock()
	defer o.mu.Unlock()
	state := op.state
	state.Bytes, state.Pause = op.bytes.Load(), time.Duration(op.pause.Load())
	return &state
}

// latestState returns the state of the volume's latest operation, or nil.
func (o *Operations) latestState(id cluster.ID) *api.VolumeOperation {
	o.mu.Lock()
	op := o.latest[id]
	o.mu.Unlock()
	if op == nil {
		return nil
	}
	return o.stateOf(op)
}

// requestedStartTimeout is how long a requested backup waits for a starting task, as during a restart.
const requestedStartTimeout = 10 * time.Second

// startBackup backs up a volume. It deletes no expired backups, so that a backup before a restore
// cannot remove the one to restore. The schedule does that later.
func (o *Operations) startBackup(env *operationEnv, v cluster.Volume, maxPause time.Duration) (*operation, error) {
	now, plan := time.Now(), env.plan(env.ctx, v).forBackup(env.node, v)
	plan.policy.MaxPause = cmp.Or(maxPause, plan.policy.MaxPause)
	return o.start(v, api.VolumeOperation{Backup: plan.backupName(v, now), Started: now}, func(op *operation) (warning string, err error) {
		for deadline := time.Now().Add(requestedStartTimeout); ; {
			warning, err = o.withGroup(v, plan, now, false, func(ticket *work.PauseTicket) error { return env.backUp(v, plan, now, ticket, op) })
			if !errors.Is(err, work.ErrTaskStarting) || time.Now().After(deadline) || !timeutil.Sleep(env.ctx, time.Second) {
				return warning, err
			}
		}
	})
}

// backUp writes a backup outside the schedule, and reports it if it succeeds.
func (env *operationEnv) backUp(v cluster.Volume, plan volumePlan, at time.Time, ticket *work.PauseTicket, op *operation) error {
	to, err := plan.writer(v, env.node, env.restic)
	if err != nil {
		return err
	}
	defer to.Close()
	written, err := plan.write(env.ctx, to, at, ticket, op.bytes.Store)
	if err == nil {
		op.bytes.Store(written.bytes)
		op.pause.Store(int64(written.pause))
		if p := plan.policy; !p.Off {
			env.tracker.setDue(v.ID, newTimetable(p.Interval, p.Cron, p.TimeZone), at, at)
		}
		env.report(env.ctx, v, plan.result(to.Location(plan.backupName(v, at)), at, written))
	}
	return err
}

// startRestore restores one of the backups that serveList returns.
func (o *Operations) startRestore(env *operationEnv, v cluster.Volume, name string, req api.StoredBackupRestoreRequest) (*operation, error) {
	// It would get the move's claim, for which the servers skip the checks of a restore.
	if v.Share != nil && v.ClassMove.Active() {
		return nil, cluster.Errorf(cluster.CodeRejected,
			"restore volume %q: it is being moved to another class: try again when that is done", v.Name)
	}
	return o.start(v, api.VolumeOperation{Restore: true, Backup: name, Started: time.Now()}, func(op *operation) (string, error) {
		at, err := env.plan(env.ctx, v).reader(env.restic)
		if err != nil {
			return "", err
		}
		defer at.Close()
		var from io.ReadCloser
		sum, err := env.node.RestoreVolume(env.ctx, v, req.Replace, func() (_ io.Reader, err error) {
			from, err = at.open(env.ctx, api.ArchiveRequest{Volume: v, Cluster: env.node.ClusterID(), Backup: name, Identity: req.Identity}, op.bytes.Store)
			return from, err
		})
		if from != nil {
			from.Close()
		}
		return sum.Warning, err
	})
}
