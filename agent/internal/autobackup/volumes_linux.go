// This file writes periodic backups of volumes.

package autobackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// VolumeConfig configures [RunVolumes].
type VolumeConfig struct {
	Schedule config.VolumeBackup
	Self     cluster.ID
	Node     *work.Node  // holds the volumes
	API      *api.Client // authenticated as this node
	Logger   *slog.Logger
	Tracker  *Tracker // receives the status; may be nil
	// Operations, if not nil, runs requested backups and restores until RunVolumes returns.
	Operations *Operations
}

const (
	// volumePollInterval is the time between checks for due volume backups.
	volumePollInterval = 15 * time.Second
	// volumeRetryDelay is the delay after a failed backup.
	volumeRetryDelay = 10 * time.Minute
	// taskStartTimeout is how long a due backup waits for a starting task before it reports a
	// failure. It keeps trying at every poll.
	taskStartTimeout = 10 * time.Minute
	// clockSkew is the tolerated difference between the clocks of a node and the leader.
	clockSkew = time.Minute
)

// volumeSource lists and exports a node's volumes.
type volumeSource interface {
	Volumes() []cluster.Volume
	SaveVolume(ctx context.Context, v cluster.Volume, to io.Writer) error
}

var _ volumeSource = (*work.Node)(nil)

// volumeBackupRunner writes the backups of a node's volumes.
type volumeBackupRunner struct {
	schedule config.VolumeBackup
	times    timetable
	tracker  *Tracker
	requests *Operations
	node     volumeSource
	openErr  string // why the destination could not be opened at the last poll, or ""
	archive  *archive.Archive
	next     map[cluster.ID]time.Time // when each volume's next attempt is due
	waiting  map[cluster.ID]time.Time // since when a due backup has been waiting for a starting task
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

// suspicion is why a stored backup is not trusted.
type suspicion int

const (
	unverified suspicion = iota + 1 // it could not be read back
	damaged                         // its content is wrong and it could not be deleted, or it has no checksum
)

func newVolumeBackupRunner(schedule config.VolumeBackup, node volumeSource) *volumeBackupRunner {
	return &volumeBackupRunner{schedule: schedule, times: newTimetable(schedule.Interval, schedule.Cron, schedule.TimeZone), tracker: new(Tracker), requests: new(Operations), node: node,
		next: map[cluster.ID]time.Time{}, waiting: map[cluster.ID]time.Time{}, expiry: map[cluster.ID]time.Time{},
		suspects: map[cluster.ID]map[string]suspicion{}}
}

// RunVolumes backs up the node's volumes on schedule until ctx is done. A volume's newest existing
// backup determines when its next is due.
func RunVolumes(ctx context.Context, c VolumeConfig) error {
	schedule := c.Schedule
	runner := newVolumeBackupRunner(schedule, c.Node)
	runner.tracker, runner.requests = cmp.Or(c.Tracker, runner.tracker), cmp.Or(c.Operations, runner.requests)
	runner.report = func(ctx context.Context, v cluster.Volume, b cluster.VolumeBackup) {
		if b.Fault != "" {
			c.Logger.Error("cannot write volume backup; retrying", "volume", v.Name, "path", schedule.To, "err", b.Fault)
		}
		if _, err := c.API.SelfVolume(ctx, c.Self, api.SelfVolumeRequest{ID: v.ID, Backup: &b, Recipients: schedule.Recipients}); err != nil && ctx.Err() == nil { // not retried: the next backup is recorded anyway
			c.Logger.Warn("cannot record a volume backup in the cluster state", "volume", v.Name, "err", err)
		}
	}
	runner.isOldCopy = func(ctx context.Context, v cluster.Volume) bool {
		known, err := c.API.SelfVolume(ctx, c.Self, api.SelfVolumeRequest{ID: v.ID, Step: cluster.VolumeLook})
		return err == nil && known == nil
	}
	runner.recorded = func(ctx context.Context, v cluster.Volume) *cluster.VolumeBackup {
		if known, err := c.API.SelfVolume(ctx, c.Self, api.SelfVolumeRequest{ID: v.ID, Step: cluster.VolumeLook}); err == nil && known != nil {
			return known.Backup
		}
		return nil
	}
	defer runner.requests.accept(&operationEnv{ctx, schedule, c.Node, runner.tracker, runner.report})()
	for {
		before := runner.openErr
		if err := runner.run(ctx, time.Now); err != nil && err.Error() != before && ctx.Err() == nil {
			c.Logger.Error("cannot write volume backups", "path", schedule.To, "err", err)
		}
		if !timeutil.Sleep(ctx, volumePollInterval) {
			return nil
		}
	}
}

// openDestination opens the destination with the current content of its settings file.
func openDestination(schedule config.VolumeBackup) (*archive.Archive, error) {
	setting, err := archive.Settings(schedule.EnvFile, os.Getenv)
	if err != nil {
		return nil, err
	}
	return archive.Open(schedule.To, setting)
}

// isSelected reports whether the schedule covers the volume with that name.
func isSelected(schedule config.VolumeBackup, name string) bool {
	return len(schedule.Volumes) == 0 || slices.ContainsFunc(schedule.Volumes, func(pattern string) bool {
		matched, _ := path.Match(pattern, name) // package config has validated the patterns
		return matched || pattern == name
	})
}

// run writes the due backups one at a time. It fails if the destination cannot be opened, which
// also counts as a failure of each selected volume, due or not.
func (runner *volumeBackupRunner) run(ctx context.Context, now func() time.Time) error {
	volumes := slices.DeleteFunc(runner.node.Volumes(), func(v cluster.Volume) bool { return !isSelected(runner.schedule, v.Name) })
	runner.tracker.forgetVolumes(func(id cluster.ID) bool {
		return !slices.ContainsFunc(volumes, func(v cluster.Volume) bool { return v.ID == id })
	})
	var err error
	openErr := ""
	if runner.archive, err = openDestination(runner.schedule); err != nil {
		openErr = err.Error()
	} else {
		defer runner.archive.Close()
	}
	if openErr != runner.openErr {
		runner.openErr = openErr
		clear(runner.next) // report the change at once
	}
	runner.noteRequestedBackups()
	for _, v := range volumes {
		switch {
		case now().Before(runner.next[v.ID]) || ctx.Err() != nil:
		case runner.isOldCopy != nil && runner.isOldCopy(ctx, v):
			runner.tracker.forgetVolumes(func(id cluster.ID) bool { return id == v.ID })
			runner.next[v.ID] = now().Add(volumeRetryDelay) // it may be adopted later
		case err != nil:
			runner.next[v.ID] = now().Add(volumeRetryDelay)
			runner.fail(ctx, v, now(), err)
		case runner.requests.reserve(v, scheduledBackup) == nil: // otherwise the next poll tries again
			runner.noteRequestedBackups()
			runner.attempt(ctx, v, now)
			runner.requests.release(v)
		}
	}
	return err
}

// noteRequestedBackups makes the schedule consider the backups that users have requested.
func (runner *volumeBackupRunner) noteRequestedBackups() {
	for _, b := range runner.requests.takeWritten() {
		if !b.failed {
			delete(runner.next, b.volume) // the next attempt finds it
		} else if suspects := runner.suspects[b.volume]; suspects != nil {
			suspects[b.name] = unverified
		}
	}
}

// attempt backs up a volume unless it has a recent backup, and reports the result.
func (runner *volumeBackupRunner) attempt(ctx context.Context, v cluster.Volume, now func() time.Time) {
	start := now()
	done, err := runner.save(ctx, v, start)
	if done != nil && ctx.Err() == nil {
		runner.report(ctx, v, *done)
	}
	starting := errors.Is(err, work.ErrTaskStarting)
	if !starting {
		delete(runner.waiting, v.ID)
	} else if runner.waiting[v.ID].IsZero() {
		runner.waiting[v.ID] = start
	}
	switch {
	case ctx.Err() != nil, starting && start.Sub(runner.waiting[v.ID]) < taskStartTimeout:
	case err != nil:
		if starting {
			runner.waiting[v.ID] = start // the next report is due after another timeout
		} else if done == nil {
			runner.next[v.ID] = now().Add(volumeRetryDelay)
		}
		runner.fail(ctx, v, start, err)
	default:
		if done == nil && runner.hasFailed(ctx, v) {
			runner.report(ctx, v, cluster.VolumeBackup{}) // clears the failure, and keeps the newest backup
		}
		runner.tracker.setResult(v.ID, start, nil)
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
func (runner *volumeBackupRunner) fail(ctx context.Context, v cluster.Volume, at time.Time, err error) {
	if runner.tracker.status(v.ID).Due.IsZero() { // the destination has never been listed
		var newest time.Time
		if runner.recorded != nil {
			if b := runner.recorded(ctx, v); b != nil && b.At != 0 {
				newest = time.Unix(0, b.At)
			}
		}
		runner.tracker.setDue(v.ID, runner.times, newest, at)
	}
	runner.tracker.setResult(v.ID, at, err)
	runner.report(ctx, v, cluster.VolumeBackup{Failed: at.UnixNano(), Fault: err.Error()})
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
// read back is verified instead of being written again.
func (runner *volumeBackupRunner) save(ctx context.Context, v cluster.Volume, now time.Time) (*cluster.VolumeBackup, error) {
	backups, err := runner.archive.List(ctx, func(b archive.Backup) bool { return belongsToSchedule(b, v, now) })
	if err != nil {
		return nil, err
	}
	suspects := runner.loadSuspects(ctx, v, backups)
	var trusted time.Time
	for _, b := range backups {
		if suspects[b.Name] == 0 && !b.At.After(now) {
			trusted = b.At
		}
	}
	runner.tracker.setDue(v.ID, runner.times, trusted, now)
	if n := len(backups); n > 0 && !backups[n-1].At.After(now) {
		newest := backups[n-1]
		recent := now.Before(runner.times.after(newest.At))
		if suspects[newest.Name] == unverified {
			sum, err := runner.archive.Verify(ctx, newest.Name)
			switch {
			case err == nil:
				if delete(suspects, newest.Name); recent {
					return runner.finish(ctx, v, backups[:n-1], newest, sum.Bytes)
				}
			case cluster.CodeOf(err) == cluster.CodeInvalid:
				if suspects[newest.Name] = damaged; runner.archive.Remove(ctx, newest.Name) == nil { // otherwise it expires later
					backups = backups[:n-1]
				}
			case errors.Is(err, archive.ErrNoChecksum):
				suspects[newest.Name] = damaged // it may be intact, so it stays until it expires
			case recent:
				return nil, err
			}
		}
		if recent && suspects[newest.Name] == 0 {
			return nil, runner.postpone(ctx, v, backups, now)
		}
	}
	recipients := archive.Recipients(runner.schedule.Recipients)
	written := archive.Backup{Name: recipients.NameFor(&v, now), At: now}
	sum, err := runner.archive.SaveEncrypted(ctx, written.Name, recipients, func(to io.Writer) error { return runner.node.SaveVolume(ctx, v, to) })
	if err != nil {
		suspects[written.Name] = unverified
		return nil, err
	}
	return runner.finish(ctx, v, backups, written, sum.Bytes)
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
func (runner *volumeBackupRunner) postpone(ctx context.Context, v cluster.Volume, backups []archive.Backup, now time.Time) error {
	older, newest := backups[:len(backups)-1], backups[len(backups)-1]
	if runner.expiry[v.ID].IsZero() {
		runner.expiry[v.ID] = runner.times.after(newest.At)
	}
	if runner.next[v.ID] = runner.expiry[v.ID]; now.Before(runner.expiry[v.ID]) {
		return nil
	}
	if err := runner.removeExpired(ctx, v, older, newest); err != nil {
		return err
	}
	delete(runner.expiry, v.ID)
	runner.next[v.ID] = runner.times.after(newest.At)
	return nil
}

// finish schedules the backup after a verified one, and deletes the older ones that have expired.
func (runner *volumeBackupRunner) finish(ctx context.Context, v cluster.Volume, older []archive.Backup, verified archive.Backup, size int64) (*cluster.VolumeBackup, error) {
	delete(runner.expiry, v.ID)
	runner.next[v.ID] = runner.times.after(verified.At)
	runner.tracker.setDue(v.ID, runner.times, verified.At, verified.At)
	done := &cluster.VolumeBackup{At: verified.At.UnixNano(), Place: runner.archive.Location(verified.Name), Bytes: size}
	return done, runner.removeExpired(ctx, v, older, verified)
}

// removeExpired deletes the expired ones of the backups before a verified one. A suspect is deleted
// once it is older than all trusted backups that are kept.
func (runner *volumeBackupRunner) removeExpired(ctx context.Context, v cluster.Volume, older []archive.Backup, verified archive.Backup) error {
	var trusted []time.Time
	for _, b := range older {
		if runner.suspects[v.ID][b.Name] == 0 {
			trusted = append(trusted, b.At)
		}
	}
	trusted = append(trusted, verified.At)
	expired := len(expiredBackups(trusted, verified.At, config.Backup{Keep: runner.schedule.Keep, KeepFor: runner.schedule.KeepFor}))
	for _, b := range older {
		if expired == 0 || !b.At.Before(trusted[expired]) {
			break
		}
		if err := runner.archive.Remove(ctx, b.Name); err != nil {
			return fmt.Errorf("the backup was written, but expired ones cannot be deleted: %w", err)
		}
	}
	return nil
}
