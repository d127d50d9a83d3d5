// This file writes periodic backups of volumes.

package autobackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
	"github.com/cluster/cluster/server/api"
)

// VolumeConfig configures [RunVolumes].
type VolumeConfig struct {
	Schedule config.VolumeBackup // the node's backup block; may be zero
	Self     cluster.ID
	Node     *work.Node  // holds the volumes
	API      *api.Client // authenticated as this node
	Logger   *slog.Logger
	Tracker  *Tracker         // receives the status; may be nil
	Clock    *hostclock.Clock // no backup is due while it is behind
	// Operations, if not nil, runs requested backups and restores until RunVolumes returns.
	Operations *Operations
	Restic     *Restic
}

const (
	// volumePollInterval is the time between checks for due volume backups.
	volumePollInterval = 15 * time.Second
	// volumeRetryDelay is the delay after a failed backup.
	volumeRetryDelay = 10 * time.Minute
	// taskStartTimeout is how long a due backup waits for a starting task before it reports a
	// failure. It keeps trying at every poll.
	taskStartTimeout = 10 * time.Minute
	// assignmentWait is how long a starting agent waits for the servers, whose policies can override its
	// backup block.
	assignmentWait = 2 * time.Minute
	// clockSkew is the tolerated difference between the clocks of a node and the leader.
	clockSkew = time.Minute
)

// volumeSource lists and exports a node's volumes.
type volumeSource interface {
	Volumes() []cluster.Volume
	ClusterID() cluster.ID
	HasDump(v cluster.Volume) bool
	DumpVolume(ctx context.Context, v cluster.Volume, store func(dir string) error) error
	ArchiveVolume(ctx context.Context, v cluster.Volume, to io.Writer, opts work.BackupOptions) error
	ReadVolume(ctx context.Context, v cluster.Volume, opts work.BackupOptions, read work.VolumeReader) error
}

var _ volumeSource = (*work.Node)(nil)

// volumeBackupRunner writes the backups of a node's volumes.
type volumeBackupRunner struct {
	schedule    config.VolumeBackup
	assignments assignmentCache
	waitUntil   time.Time // see assignmentWait; zero once the servers have responded
	polledAt    time.Time
	tracker     *Tracker
	requests    *Operations
	node        volumeSource
	restic      *Restic
	last        map[cluster.ID]polledPlan // each volume's plan at the last poll
	next        map[cluster.ID]time.Time  // when each volume's next attempt is due
	waiting     map[cluster.ID]time.Time  // since when a due backup has been waiting for a starting task
	// expiry holds when each volume's expired backups are deleted, even if requested backups keep
	// postponing the scheduled one.
	expiry map[cluster.ID]time.Time
	report func(context.Context, cluster.Volume, cluster.VolumeBackup)
	// isOldCopy reports whether the servers no longer know the volume. Backups of an old copy would
	// look newer than those of the volume that replaced it. If it is nil, there are no old copies.
	isOldCopy func(context.Context, cluster.Volume) bool
	// recorded returns the volume's backup status on the servers, or nil if it is unknown. It may be
	// nil.
	recorded func(context.Context, cluster.Volume) *cluster.VolumeBackup
	// suspects holds, by volume and name, the uploads that stayed in a bucket although they failed
	// verification. They do not count towards the retention limits.
	suspects map[cluster.ID]map[string]suspicion
}

// polledPlan is everything whose change makes the runner look at a volume at once.
type polledPlan struct {
	volumePlan
	openErr   string // why the destination cannot be opened, or ""
	confirmed bool   // the servers have just responded, so the retention and the volume are current
}

// backupRun is the work on one volume during a poll.
type backupRun struct {
	*volumeBackupRunner
	plan        polledPlan
	times       timetable
	destination backupWriter
}

// suspicion is why a stored backup is not trusted.
type suspicion int

const (
	unverified suspicion = iota + 1 // it could not be read back
	damaged                         // its content is wrong and it could not be deleted, or it has no checksum
)

func newVolumeBackupRunner(schedule config.VolumeBackup, node volumeSource) *volumeBackupRunner {
	return &volumeBackupRunner{schedule: schedule, last: map[cluster.ID]polledPlan{}, tracker: new(Tracker), requests: new(Operations), node: node,
		next: map[cluster.ID]time.Time{}, waiting: map[cluster.ID]time.Time{}, expiry: map[cluster.ID]time.Time{},
		suspects: map[cluster.ID]map[string]suspicion{}}
}

// RunVolumes backs up the node's volumes on schedule until ctx is done. A volume's newest existing
// backup determines when its next is due.
func RunVolumes(ctx context.Context, c VolumeConfig) error {
	runner := newVolumeBackupRunner(c.Schedule, c.Node)
	runner.restic = c.Restic
	defer c.Restic.trackCrashes(c.Logger)()
	runner.tracker, runner.requests = cmp.Or(c.Tracker, runner.tracker), cmp.Or(c.Operations, runner.requests)
	send := func(ctx context.Context, req api.SelfVolumeRequest) (*cluster.Volume, error) {
		return c.API.SelfVolume(ctx, c.Self, req)
	}
	results := &reporter{send: send, logger: c.Logger, unsent: map[cluster.ID]api.SelfVolumeRequest{}}
	runner.report, runner.waitUntil = results.report, time.Now().Add(assignmentWait)
	runner.assignments.fetch = func(ctx context.Context) (api.BackupAssignments, error) { return c.API.SelfBackups(ctx, c.Self) }
	runner.isOldCopy = func(ctx context.Context, v cluster.Volume) bool {
		known, err := send(ctx, api.SelfVolumeRequest{ID: v.ID, Step: cluster.VolumeLook})
		return err == nil && known == nil
	}
	runner.recorded = func(ctx context.Context, v cluster.Volume) *cluster.VolumeBackup {
		if known, err := send(ctx, api.SelfVolumeRequest{ID: v.ID, Step: cluster.VolumeLook}); err == nil && known != nil {
			return known.Backup
		}
		return nil
	}
	defer runner.requests.accept(&operationEnv{ctx, c.Schedule, &runner.assignments, c.Node, runner.tracker, runner.report, c.Restic})()
	for {
		results.resend(ctx)
		if !c.Clock.IsBehind() {
			runner.run(ctx, time.Now)
			if err := runner.removeResticCaches(ctx); err != nil {
				c.Logger.Warn("cannot remove an unused backup cache; retrying", "err", err)
			}
		}
		if !timeutil.Sleep(ctx, volumePollInterval) {
			return nil
		}
	}
}

// run writes the due backups one at a time. A node without volumes sends no request.
func (runner *volumeBackupRunner) run(ctx context.Context, now func() time.Time) {
	if wasSetBack(runner.polledAt, now()) {
		clear(runner.last) // each volume's schedule starts over
	}
	runner.polledAt = now()
	held := runner.node.Volumes()
	gone := func(id cluster.ID) bool {
		return !slices.ContainsFunc(held, func(v cluster.Volume) bool { return v.ID == id })
	}
	runner.tracker.forgetVolumes(gone)
	maps.DeleteFunc(runner.last, func(id cluster.ID, _ polledPlan) bool { return gone(id) })
	runner.noteRequestedBackups()
	var (
		all     api.BackupAssignments
		err     error
		fetched time.Time
	)
	for _, v := range held {
		if now().Sub(fetched) > volumePollInterval { // also after a long backup of another volume
			all, err = runner.assignments.refresh(ctx)
			fetched = now()
		}
		if ctx.Err() != nil || err != nil && now().Before(runner.waitUntil) {
			return
		}
		runner.waitUntil = time.Time{}
		plan := polledPlan{volumePlan: planFor(runner.schedule, all, v), confirmed: err == nil}
		if plan.policy.Off {
			runner.unschedule(ctx, v, plan, all[v.ID].Failed)
		} else {
			runner.poll(ctx, v, plan, now)
		}
	}
}

// adopt makes the plan the volume's current one, and reports whether that is a change.
func (runner *volumeBackupRunner) adopt(v cluster.Volume, plan polledPlan) bool {
	if reflect.DeepEqual(runner.last[v.ID], plan) {
		return false
	}
	runner.last[v.ID] = plan
	delete(runner.next, v.ID)
	delete(runner.expiry, v.ID)
	return true
}

// unschedule clears the recorded failure of a volume without a schedule. No later backup would, so
// its problem would never end. Servers up to 0.3.0 do not set failed.
func (runner *volumeBackupRunner) unschedule(ctx context.Context, v cluster.Volume, plan polledPlan, failed bool) {
	runner.tracker.forgetVolumes(func(id cluster.ID) bool { return id == v.ID })
	if changed := runner.adopt(v, plan); plan.confirmed && (failed || changed && runner.hasFailed(ctx, v)) {
		runner.report(ctx, v, cluster.VolumeBackup{}) // keeps the newest backup
	}
}

// poll backs up the volume if that is due. A destination that cannot be opened is a failure at once.
func (runner *volumeBackupRunner) poll(ctx context.Context, v cluster.Volume, plan polledPlan, now func() time.Time) {
	to, err := plan.writer(v, runner.node, runner.restic)
	if err != nil {
		plan.openErr = err.Error()
	} else {
		defer to.Close()
	}
	if runner.adopt(v, plan); now().Before(runner.next[v.ID]) {
		return
	}
	run := &backupRun{runner, plan, newTimetable(plan.policy.Interval, plan.policy.Cron, plan.policy.TimeZone), to}
	switch {
	case runner.isOldCopy != nil && runner.isOldCopy(ctx, v):
		runner.tracker.forgetVolumes(func(id cluster.ID) bool { return id == v.ID })
		runner.next[v.ID] = now().Add(volumeRetryDelay) // it may be adopted later
	case err != nil:
		runner.next[v.ID] = now().Add(volumeRetryDelay)
		run.fail(ctx, v, now(), err)
	case runner.requests.reserve(v, scheduledBackup) == nil: // otherwise the next poll tries again
		runner.noteRequestedBackups()
		run.attempt(ctx, v, now)
		runner.requests.release(v)
	}
}

// noteRequestedBackups makes the schedule consider the backups that users have requested.
func (runner *volumeBackupRunner) noteRequestedBackups() {
	for _, b := range runner.requests.takeWritten() {
		if !b.failed && !b.scheduled.IsZero() {
			runner.expiry[b.volume] = b.scheduled
		}
		if !b.failed {
			delete(runner.next, b.volume) // the next attempt finds it
		} else if suspects := runner.suspects[b.volume]; suspects != nil {
			suspects[b.name] = unverified
		}
	}
}

// attempt backs up a volume unless it has a recent backup, and reports the result.
func (run *backupRun) attempt(ctx context.Context, v cluster.Volume, now func() time.Time) {
	start := now()
	done, err := run.save(ctx, v, start)
	if done != nil && ctx.Err() == nil {
		run.report(ctx, v, *done)
	}
	starting := errors.Is(err, work.ErrTaskStarting)
	if !starting {
		delete(run.waiting, v.ID)
	} else if run.waiting[v.ID].IsZero() {
		run.waiting[v.ID] = start
	}
	switch {
	case ctx.Err() != nil, starting && start.Sub(run.waiting[v.ID]) < taskStartTimeout:
	case err != nil && !slices.ContainsFunc(run.node.Volumes(), func(held cluster.Volume) bool { return held.ID == v.ID }):
		// It was moved or deleted meanwhile.
	case err != nil:
		if starting {
			run.waiting[v.ID] = start // the next report is due after another timeout
		} else if errors.Is(err, work.ErrPauseLimit) { // an early retry would only pause the tasks again
			run.next[v.ID] = run.times.after(start)
		} else if done == nil {
			run.next[v.ID] = now().Add(min(volumeRetryDelay, run.times.period(start)))
		}
		run.fail(ctx, v, start, err)
	default:
		if done == nil && run.hasFailed(ctx, v) {
			run.report(ctx, v, cluster.VolumeBackup{}) // clears the failure, and keeps the newest backup
		}
		run.tracker.setResult(v.ID, start, nil)
	}
}

// hasFailed reports whether the last attempt failed, also if that was before the agent started.
func (runner *volumeBackupRunner) hasFailed(ctx context.Context, v cluster.Volume) bool {
	if failed := runner.tracker.status(v.ID).Err != ""; failed || runner.recorded == nil {
		return failed
	}
	status := runner.recorded(ctx, v)
	return status != nil && status.Fault != ""
}

// fail records and reports a failed attempt.
func (run *backupRun) fail(ctx context.Context, v cluster.Volume, at time.Time, err error) {
	if run.tracker.status(v.ID).Due.IsZero() { // the destination has never been listed
		var newest time.Time
		if run.recorded != nil {
			if b := run.recorded(ctx, v); b != nil && b.At != 0 {
				newest = time.Unix(0, b.At)
			}
		}
		run.tracker.setDue(v.ID, run.times, newest, at)
	}
	run.tracker.setResult(v.ID, at, err)
	run.report(ctx, v, cluster.VolumeBackup{Failed: at.UnixNano(), Fault: err.Error()})
}

// belongsToSchedule reports whether a stored backup can satisfy the volume's schedule, and expires
// by it. Users can choose IDs, so the short ID in a file name may also be that of another volume, or
// of a deleted one with the same name. A creation time in the future is ignored.
func belongsToSchedule(b archive.Backup, v cluster.Volume, now time.Time) bool {
	return isNamedAfter(b, v) && (!predates(b, v) || v.CreateTime > now.Add(clockSkew).UnixNano())
}

// isNamedAfter reports whether the backup's file name has the volume's name and short ID.
func isNamedAfter(b archive.Backup, v cluster.Volume) bool {
	return b.ID == v.ID.Short() && b.Volume == v.Name
}

// predates reports whether the backup was made before the volume was created.
func predates(b archive.Backup, v cluster.Volume) bool {
	return !b.At.Add(clockSkew).After(time.Unix(0, v.CreateTime))
}

// save backs up a volume and deletes its expired backups. It returns no backup if a recent one
// exists, and a backup with an error if only the deletion failed. A recent upload that could not be
// read back is verified instead of being written again. Backups from the future, written while a clock
// was ahead, neither expire nor displace others.
func (run *backupRun) save(ctx context.Context, v cluster.Volume, now time.Time) (*cluster.VolumeBackup, error) {
	backups, err := run.destination.List(ctx, func(b archive.Backup) bool { return belongsToSchedule(b, v, now) && !b.At.After(now) })
	if err != nil {
		return nil, err
	}
	suspects := run.loadSuspects(ctx, v, backups)
	var trusted time.Time
	for _, b := range backups {
		if suspects[b.Name] == 0 {
			trusted = b.At
		}
	}
	run.tracker.setDue(v.ID, run.times, trusted, now)
	if n := len(backups); n > 0 {
		newest := backups[n-1]
		recent := now.Before(run.times.after(newest.At))
		if suspects[newest.Name] == unverified {
			sum, err := run.destination.Verify(ctx, newest.Name)
			switch {
			case err == nil:
				if delete(suspects, newest.Name); recent {
					return run.finish(ctx, v, backups[:n-1], newest, backupResult{bytes: sum.Bytes})
				}
			case cluster.CodeOf(err) == cluster.CodeInvalid:
				if suspects[newest.Name] = damaged; run.destination.expire(ctx, []archive.Backup{newest}) == nil { // otherwise it expires later
					backups = backups[:n-1]
				}
			case errors.Is(err, archive.ErrNoChecksum):
				suspects[newest.Name] = damaged // it may be intact, so it stays until it expires
			case recent:
				return nil, err
			}
		}
		if recent && suspects[newest.Name] == 0 {
			return nil, run.postpone(ctx, v, backups, now)
		}
	}
	run.plan.volumePlan = run.plan.forBackup(run.node, v)
	written := archive.Backup{Name: run.plan.backupName(v, now), At: now, Dump: run.plan.dump}
	var result backupResult
	_, err = run.requests.withGroup(v, run.plan.volumePlan, now, true, func(ticket *work.PauseTicket) (err error) {
		result, err = run.plan.write(ctx, run.destination, now, ticket, func(int64) {})
		return err
	})
	if err != nil {
		suspects[written.Name] = unverified
		return nil, err
	}
	return run.finish(ctx, v, backups, written, result)
}

// loadSuspects returns the volume's entry in suspects, limited to the stored backups. After a start
// of the agent, those are the ones since the last success, if the last attempt failed.
func (runner *volumeBackupRunner) loadSuspects(ctx context.Context, v cluster.Volume, stored []archive.Backup) map[string]suspicion {
	before, known := runner.suspects[v.ID]
	var status *cluster.VolumeBackup
	if !known && runner.recorded != nil && len(stored) > 0 {
		status = runner.recorded(ctx, v)
	}
	suspects := map[string]suspicion{}
	for _, b := range stored {
		if before[b.Name] != 0 {
			suspects[b.Name] = before[b.Name]
		} else if status != nil && status.Failed != 0 && b.At.UnixNano() > status.At {
			suspects[b.Name] = unverified
		}
	}
	runner.suspects[v.ID] = suspects
	return suspects
}

// postpone schedules the next attempt for a volume whose newest backup is recent. Expired backups are
// deleted when the first such backup stops being recent, and so never right after a request.
func (run *backupRun) postpone(ctx context.Context, v cluster.Volume, backups []archive.Backup, now time.Time) error {
	older, newest := backups[:len(backups)-1], backups[len(backups)-1]
	if run.expiry[v.ID].IsZero() {
		run.expiry[v.ID] = run.times.after(newest.At)
	}
	if run.next[v.ID] = run.expiry[v.ID]; now.Before(run.expiry[v.ID]) {
		return nil
	}
	shrink, err := run.removeExpired(ctx, v, older, newest)
	if shrink != nil {
		run.report(ctx, v, cluster.VolumeBackup{Shrink: shrink})
	}
	if err != nil {
		return err
	}
	delete(run.expiry, v.ID)
	run.next[v.ID] = run.times.after(newest.At)
	return nil
}

// finish schedules the backup after a verified one, and deletes the older ones that have expired.
func (run *backupRun) finish(ctx context.Context, v cluster.Volume, older []archive.Backup, verified archive.Backup, result backupResult) (*cluster.VolumeBackup, error) {
	delete(run.expiry, v.ID)
	run.next[v.ID] = run.times.after(verified.At)
	run.tracker.setDue(v.ID, run.times, verified.At, verified.At)
	done := run.plan.result(run.destination.Location(verified.Name), verified.At, result)
	var err error
	done.Shrink, err = run.removeExpired(ctx, v, older, verified)
	return &done, err
}

// removeExpired deletes the expired ones of the backups before a verified one, and returns the
// change of the held backup as retain does. A suspect is deleted once it is older than the trusted
// backup that follows the newest expired one. The first backup after a restore deletes none of the
// predecessors' backups, because the user may yet choose another of them.
func (run *backupRun) removeExpired(ctx context.Context, v cluster.Volume, older []archive.Backup,
	verified archive.Backup) (shrink *cluster.BackupShrink, err error) {
	if !run.plan.confirmed {
		return nil, nil
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("the backup was written, but expired ones cannot be deleted: %w", err)
		}
	}()
	isInherited := func(b archive.Backup) bool { return run.plan.inherits(b, v) && b.At.Before(older[0].At) }
	if len(older) > 0 {
		listed, err := run.destination.List(ctx, func(b archive.Backup) bool { return b.Name == verified.Name || isInherited(b) })
		i := slices.IndexFunc(listed, func(b archive.Backup) bool { return b.Name == verified.Name })
		if err != nil || i < 0 { // without its size, the shrink guard cannot work
			return nil, err
		}
		verified.Size = listed[i].Size
		older = append(slices.Delete(listed, i, i+1), older...)
	}
	isSuspect := func(b archive.Backup) bool { return run.suspects[v.ID][b.Name] != 0 }
	trusted := append(slices.DeleteFunc(slices.Clone(older), isSuspect), verified)
	dated := make([]datedBackup, len(trusted))
	for i, b := range trusted {
		dated[i] = datedBackup{b.At, b.Size, b.Dump}
	}
	expired, shrink := run.retain(ctx, v, dated, func(i int) string { return run.destination.Location(trusted[i].Name) })
	if len(expired) == 0 {
		return shrink, run.destination.expire(ctx, nil)
	}
	firstKept, isExpired := trusted[expired[len(expired)-1]+1], map[string]bool{}
	for _, i := range expired {
		isExpired[trusted[i].Name] = true
	}
	return shrink, run.destination.expire(ctx, slices.DeleteFunc(slices.Clone(older), func(b archive.Backup) bool {
		return !b.At.Before(firstKept.At) || b.Name == verified.Name || !isExpired[b.Name] && !isSuspect(b)
	}))
}

// retain applies the volume's retention to its good backups, which are sorted oldest first and are
// not empty. It returns the indexes of those to delete, and the value for [cluster.VolumeBackup.Shrink]
// in the next report, which is nil if the servers know it. placeOf returns a backup's location.
func (run *backupRun) retain(ctx context.Context, v cluster.Volume, backups []datedBackup,
	placeOf func(index int) string) (expired []int, shrink *cluster.BackupShrink) {
	var status cluster.VolumeBackup // if it is unknown, a dismissed backup is held until the next time
	if run.recorded != nil {
		status = *cmp.Or(run.recorded(ctx, v), &status)
	}
	newest := backups[len(backups)-1]
	expired, held := applyRetention(backups, run.plan.policy, newest.at, status.ShrinkDismissed)
	shrink = new(cluster.BackupShrink)
	if held != noneHeld {
		*shrink = cluster.BackupShrink{At: backups[held].at.UnixNano(), Place: placeOf(held), Bytes: backups[held].size,
			NewestBytes: newest.size}
	}
	if known := cmp.Or(status.Shrink, new(cluster.BackupShrink)); known.At == shrink.At && known.Place == shrink.Place {
		return expired, nil
	}
	return expired, shrink
}
