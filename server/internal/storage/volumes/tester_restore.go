// This file runs one test restore up to the point where the files are restored.

package volumes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/backupaction"
	"github.com/cluster/cluster/internal/storage/backupstream"
	"github.com/cluster/cluster/internal/storage/testrestore"
	"github.com/cluster/cluster/internal/text/bytesize"
	"github.com/cluster/cluster/internal/text/oneline"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/link"
)

const (
	// maxResultText limits each text of a stored result, in bytes.
	maxResultText = 1000
	// maxTestAttempts limits how often a test starts, if retention keeps deleting backups meanwhile.
	maxTestAttempts = 3
)

// testRun is one test restore.
type testRun struct {
	TestRequest
	client    TestClient
	node      cluster.ID
	scheduled bool

	// Only the goroutine of run uses these.
	m        *Manager
	stall    *time.Timer // ends a phase that makes no progress
	parts    []testPart  // the first is of Volume
	result   cluster.BackupTestResult
	output   string
	fallback bool // a full test has only read the backup

	mu     sync.Mutex
	status api.BackupTest
}

// testPart is the backup of one of the volumes that are restored together.
type testPart struct {
	volume  *cluster.Volume
	backup  api.StoredBackup
	sources []backupSource
	listed  []api.StoredBackup // all backups of the volume, when this one was chosen
	scratch *cluster.Volume    // nil until it is created
}

// readError is the error of a step that reads a backup, which retention can disturb.
type readError struct{ error }

func (e readError) Unwrap() error { return e.error }

func (r *testRun) current() api.BackupTest {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status
}

func (r *testRun) enter(format string, args ...any) {
	r.stall.Reset(recoveryStallTimeout)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.status.Phase, r.status.Bytes = fmt.Sprintf(format, args...), 0
}

func (r *testRun) progress(bytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if bytes != r.status.Bytes {
		r.stall.Reset(recoveryStallTimeout)
	}
	r.status.Bytes = bytes
}

func (r *testRun) note(format string, args ...any) {
	r.result.Notes = append(r.result.Notes, oneline.Clean(fmt.Sprintf(format, args...), maxResultText))
}

// run runs the test, cleans up and stores the result. If ctx ends first, it stores nothing.
func (r *testRun) run(ctx context.Context, m *Manager) {
	started := time.Now()
	testCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r.m, r.result.At = m, started.UnixNano()
	r.stall = time.AfterFunc(recoveryStallTimeout, func() { cancel(fmt.Errorf("timed out in the step %q", r.current().Phase)) })
	defer r.stall.Stop()
	err := r.test(testCtx)
	if ctx.Err() != nil {
		return
	}
	if r.result.Duration = time.Since(started); err != nil {
		r.result.Error = oneline.Clean(cmp.Or(context.Cause(testCtx), err).Error(), maxResultText)
	}
	nodeFailed := err != nil && r.isNodesFault(ctx, err) // that has its own problem
	r.enter("Cleaning up")
	m.sweepTests(ctx, r.node)
	isBadRequest := cluster.ReasonOf(err) == cluster.ErrorIdentityRequired ||
		errors.Is(err, errNothingToTest) || errors.Is(err, errCommandSkipped) || errors.Is(err, errKeepsExpiring)
	if !nodeFailed && (r.scheduled || !isBadRequest) {
		if err := r.record(ctx); err != nil {
			m.log.Warn("cannot store the result of a backup test", "volume", r.Volume.Name, "err", err)
			r.note("%v", err)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.Identity, r.parts = "", nil // the sources have it too
	r.status.Phase, r.status.Result, r.status.ErrorReason, r.status.Output = "", &r.result, cluster.ReasonOf(err), r.output
}

// isNodesFault reports whether a test has failed because a node is out of reach. After a reboot, that does
// not make it count as down at once.
func (r *testRun) isNodesFault(ctx context.Context, err error) bool {
	if isNodeDown(r.m.core.Snapshot(), r.node) || errors.Is(err, link.ErrUnsent) {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	_, err = r.readSpace(ctx) // a listing reports its errors as text
	return errors.Is(err, link.ErrUnsent)
}

// record stores a failure only in the requested volume, because the others' backups may be intact.
func (r *testRun) record(ctx context.Context) error {
	store := func(id cluster.ID, result cluster.BackupTestResult) error {
		return r.m.updateTests(ctx, id, func(tests cluster.BackupTests) cluster.BackupTests {
			return testrestore.Record(tests, result, r.fallback)
		})
	}
	if r.result.Error != "" {
		return store(r.Volume.ID, r.result)
	}
	for _, part := range r.parts {
		result := r.result
		result.Backup, result.BackupAt = part.backup.Name, part.backup.At.UnixNano()
		if err := store(part.volume.ID, result); err != nil {
			return err
		}
	}
	return nil
}

func (r *testRun) test(ctx context.Context) error {
	r.enter("Finding the backup")
	if r.scheduled { // first, so that a test that crashes the leader also backs off
		err := r.m.updateTests(ctx, r.Volume.ID, func(tests cluster.BackupTests) cluster.BackupTests {
			tests.Attempts, tests.AttemptTime = tests.Attempts+1, r.result.At
			return tests
		})
		if err != nil {
			return err
		}
	}
	if err := r.Check(r.m.core.Snapshot()); err != nil {
		return err
	}
	for attempt := 1; ; attempt++ {
		err := r.attempt(ctx)
		if !errors.As(err, new(readError)) {
			return err
		}
		deleted := r.findDeletedBackup(ctx)
		if deleted == "" {
			return err
		}
		if attempt == maxTestAttempts {
			return fmt.Errorf("%w; %w", err, errKeepsExpiring)
		}
		r.parts, r.output, r.result = nil, "", cluster.BackupTestResult{At: r.result.At}
		r.note("%s was deleted during the test, so the test started again", deleted)
		r.enter("Finding the backup")
	}
}

// findDeletedBackup returns the name of a backup that has disappeared since findParts, or "". It need not
// be a tested one: restic then moves the data that others share, which can also fail a reader.
func (r *testRun) findDeletedBackup(ctx context.Context) string {
	for _, part := range r.parts {
		current, _ := r.findPart(ctx, part.volume, func(api.StoredBackup) bool { return false })
		if len(current.listed) == 0 { // retention never deletes all
			continue
		}
		for _, b := range part.listed {
			if !slices.ContainsFunc(current.listed, func(other api.StoredBackup) bool { return other.Name == b.Name }) {
				return b.Name
			}
		}
	}
	return ""
}

// attempt runs the steps of the test once.
func (r *testRun) attempt(ctx context.Context) error {
	if err := r.findParts(ctx); err != nil {
		return err
	}
	needed, err := r.sample(ctx)
	if err != nil || r.Sample {
		return err
	}
	if r.parts[0].backup.Dump && r.Service.Loader(r.Volume.Name) == "" {
		return r.skipRestore("no container of a service can load the dump with the action " + backupaction.Load)
	}
	if err := r.m.removeTests(ctx, r.node); err != nil {
		return fmt.Errorf("remove an earlier test: %w", err)
	}
	space, err := r.readSpace(ctx)
	if err != nil {
		return fmt.Errorf("check the free space: %w", err)
	}
	if needed > space.Usable() {
		return r.skipRestore(fmt.Sprintf("a restore needs %s, but node %s can spare only %s", bytesize.Format(needed),
			r.m.nodeName(r.node), bytesize.Format(space.Usable())))
	}
	if err := r.restore(ctx); err != nil {
		return err
	}
	if r.Service == nil {
		r.note("no container of a service mounts the volume")
		return nil
	}
	return r.runService(ctx)
}

// skipRestore ends a test after its sample. It cannot pass if a command was requested.
func (r *testRun) skipRestore(reason string) error {
	if len(r.Command) > 0 {
		return fmt.Errorf("%s, so %w", reason, errCommandSkipped)
	}
	r.fallback = true
	r.note("%s", reason)
	return nil
}

// These errors concern the request, and so are not the volume's problem.
var (
	errNothingToTest  = errors.New("`cluster backup list` lists its backups, and `cluster backup run` makes one")
	errCommandSkipped = errors.New("the command was not run: correct that, or test without a command")
	errKeepsExpiring  = errors.New("backups keep expiring while they are tested: keep more backups, or test with -sample")
)

// findParts finds the requested backup, and those of the service's other volumes from the same time.
func (r *testRun) findParts(ctx context.Context) error {
	now := time.Now()
	first, err := r.findPart(ctx, r.Volume, func(b api.StoredBackup) bool {
		return b.Name == r.Backup || r.Backup == "" && !timeutil.IsFromTheFuture(b.At, now)
	})
	if err == nil && r.Backup == "" && first.sources == nil && len(first.listed) > 0 { // the clock was set back
		first, err = r.findPart(ctx, r.Volume, func(api.StoredBackup) bool { return true })
	}
	newest := r.Volume.History().Newest
	switch {
	case err != nil:
		return err
	case r.Backup == "" && newest != nil && first.backup.At.Unix() < newest.At/1e9 && !timeutil.IsFromTheFuture(time.Unix(0, newest.At), now):
		return fmt.Errorf("no node finds its newest backup, %s: check the destination, and make a new backup", newest.Place)
	case first.sources == nil:
		return fmt.Errorf("the backup was not found: %w", errNothingToTest)
	}
	r.parts, r.result.Backup, r.result.BackupAt = []testPart{first}, first.backup.Name, first.backup.At.UnixNano()
	if r.Sample || r.Service == nil {
		return nil
	}
	for _, name := range r.Service.Volumes() {
		if name == r.Volume.Name {
			continue
		}
		part, err := r.findPart(ctx, r.siblingVolume(name), func(b api.StoredBackup) bool { return !b.At.After(first.backup.At) })
		switch {
		case err != nil:
			return fmt.Errorf("volume %q: %w", name, err)
		case part.sources == nil:
			r.note("volume %q was empty, because it has no backup from that time or earlier", name)
		case part.backup.Encrypted && r.Identity == "":
			r.note("volume %q was empty, because its backup is encrypted", name)
		case part.backup.Dump && r.Service.Loader(name) == "":
			r.note("volume %q was empty, because no container can load its dump", name)
		default:
			if r.parts = append(r.parts, part); !part.backup.At.Equal(first.backup.At) {
				r.note("volume %q has no backup from the same time, so %s was used", name, part.backup.Name)
			}
		}
	}
	return nil
}

// siblingVolume returns the named volume that an allocation beside the tested volume would get, or nil.
func (r *testRun) siblingVolume(name string) (found *cluster.Volume) {
	for v := range r.m.core.Snapshot().Volumes(r.Volume.Namespace) {
		if v.Name == name && (found == nil || v.Holder() == r.node) {
			found = v
		}
	}
	return found
}

// findPart returns the newest backup of v that matches. It has no sources if there is none, or v is nil.
func (r *testRun) findPart(ctx context.Context, v *cluster.Volume, matches func(api.StoredBackup) bool) (part testPart, err error) {
	if v == nil {
		return part, nil
	}
	sn, stored := r.m.core.Snapshot(), new(api.StoredBackups)
	listings := Search{Client: r.client}.list(ctx, sn, v, backups.Locations(sn, v))
	mergeListings(stored, listings)
	i := slices.IndexFunc(stored.Backups, matches)
	if i < 0 && stored.ListError != "" {
		return part, fmt.Errorf("list backups: %s", stored.ListError)
	}
	if part.listed = stored.Backups; i >= 0 {
		part.volume, part.backup = v, stored.Backups[i]
		part.sources, err = sourcesIn(listings, api.BackupReadRequest{Backup: part.backup.Name, Identity: r.Identity})
	}
	return part, err
}

// sample has nodes read the backups without keeping them, and returns the space that their restore needs.
func (r *testRun) sample(ctx context.Context) (space int64, _ error) {
	scope := cluster.TestedRead
	for _, part := range r.parts {
		r.enter("Reading %s", part.backup.Name)
		var s testrestore.Sample
		body, err := openPath(ctx, r.m.core.Snapshot(), r.client, api.NodeArchiveSample, part.sources)
		if err == nil {
			err = decodeFrames(body, r.progress, &s)
		}
		if err != nil {
			return 0, readError{fmt.Errorf("read %s: %w", part.backup.Name, err)}
		}
		if !s.Whole {
			scope = cluster.TestedSample
		}
		if part.backup.Dump { // the node keeps it while it is loaded; loadDump stops if the data is much larger
			s.Space *= 2
		}
		result := &r.result
		result.Volumes, space = append(result.Volumes, part.volume.Name), space+s.Space
		result.Files, result.SampleFiles, result.Bytes = result.Files+s.Files, result.SampleFiles+s.ReadFiles, result.Bytes+s.ReadBytes
	}
	r.result.Scope = scope
	return space, nil
}

// restore creates a scratch volume for each part, and fills it unless the backup is a dump.
func (r *testRun) restore(ctx context.Context) (err error) {
	started, total := time.Now(), int64(0)
	for i := range r.parts {
		part := &r.parts[i]
		r.enter("Restoring %s", part.backup.Name)
		sn := r.m.core.Snapshot()
		if sn.Node(r.node) == nil {
			return errors.New("its node was removed")
		}
		if part.scratch, err = r.m.createScratchVolume(ctx, part.volume, sn.Node(r.node)); err != nil {
			return fmt.Errorf("create a scratch volume: %w", err)
		}
		if part.backup.Dump {
			continue
		}
		size, err := r.fill(ctx, *part, func() {})
		if err != nil {
			return readError{fmt.Errorf("restore %s: %w", part.backup.Name, err)}
		}
		total += size
	}
	r.result.Scope, r.result.SampleFiles, r.result.Bytes, r.result.RestoreTime = cluster.TestedFiles, 0, total, time.Since(started)
	return nil
}

// fill sends a backup to its scratch volume, and calls sent after the last byte.
func (r *testRun) fill(ctx context.Context, part testPart, sent func()) (size int64, _ error) {
	from, err := sourceFor(r.m.core.Snapshot(), part.sources, r.node).open(ctx, r.client, r.progress)
	if err != nil {
		return 0, err
	}
	defer from.Close()
	warning, err := r.client.Fill(ctx, part.scratch, &progressReader{from: from, progress: r.progress, done: sent}, part.backup.Dump)
	if warning != "" {
		r.note("%s", warning)
	}
	return r.current().Bytes, err
}

// readSpace returns the disk space of the test's node. It is safe for concurrent use.
func (r *testRun) readSpace(ctx context.Context) (space testrestore.Space, _ error) {
	body, err := r.client.Call(ctx, r.node, api.NodeVolumeSpace.Method, api.NodeVolumeSpace.Path, nil)
	if err != nil {
		return space, onNode(r.m.core.Snapshot(), r.node, err)
	}
	defer body.Close()
	err = json.NewDecoder(body).Decode(&space)
	return space, err
}

// decodeFrames decodes the JSON in the frames of package backupstream, and closes body.
func decodeFrames(body io.ReadCloser, progress func(int64), out any) error {
	defer body.Close()
	text, err := io.ReadAll(io.LimitReader(backupstream.NewReader(body, progress), api.MaxBody))
	if err != nil {
		return err
	}
	return json.Unmarshal(text, out)
}
