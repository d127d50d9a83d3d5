// This file migrates an ephemeral disk to a replacement allocation.

package work

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/timeutil"
)

// With a sticky ephemeral disk, an allocation starts with the previous allocation's alloc/data and
// task local/ directories. On the same node they are renamed. From another node they are copied, so
// nothing is lost if the new allocation is itself replaced midway. Migration happens once, before
// the first task starts, and never while a task of the previous allocation may be running.

// stickyDirs returns the migrated directories, relative to the allocation directory.
func (r allocRecord) stickyDirs() []string {
	dirs := []string{"alloc/data"}
	for _, t := range r.Tasks {
		dirs = append(dirs, t.Name+"/local")
	}
	return dirs
}

// hasDiskData reports whether this allocation has the newest data of its replacement chain, because
// it has started or has completed the migration.
func (r allocRecord) hasDiskData() bool {
	for _, t := range r.Tasks {
		if t.StartedAt != 0 {
			return true
		}
	}
	return r.DiskMigrated
}

// emptyDiskMessage returns the event text for starting without data. It returns "" for an empty
// reason, which means that there never was any data.
func emptyDiskMessage(reason string) string {
	if reason == "" {
		return ""
	}
	return "Starting with an empty ephemeral disk: " + reason
}

// withDiskMigrated marks the migration as done, and adds the message, if any, as a task event.
func (r allocRecord) withDiskMigrated(what string, now int64) allocRecord {
	r.DiskMigrated = true
	if what == "" {
		return r
	}
	return r.editTasks(func(_ int, t *taskRecord) {
		t.addEvent(now, cluster.EventDriver, &cluster.EventDetails{Message: what})
	})
}

// migrateDisk migrates the previous allocation's ephemeral disk, unless that is done or not needed.
func (r *allocRunner) migrateDisk(ctx context.Context, notices *noticeThrottle) error {
	if !r.record().group().EphemeralDisk.Inherits() {
		return nil
	}
	select { // one task at a time
	case r.migrateLock <- struct{}{}:
		defer func() { <-r.migrateLock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	rec := *r.record()
	if rec.hasDiskData() || rec.Alloc.Details().PreviousAllocation.IsZero() {
		return nil
	}
	what, err := r.migrateFromPrevious(ctx, rec, notices.send)
	notices.flush() // a delayed notice must not follow the result
	if err != nil {
		return fmt.Errorf("migrate the ephemeral disk of the previous allocation: %w", err)
	}
	return r.call(ctx, func() error { r.setRecord(r.rec.withDiskMigrated(what, now()), persistSync); return nil })
}

// migrateFromPrevious finds the allocation that has the data and moves it here, waiting for that
// allocation if necessary. It returns a message that names the source, or explains why there is no
// data.
func (r *allocRunner) migrateFromPrevious(ctx context.Context, rec allocRecord, notice func(string)) (what string, err error) {
	if source, known := r.node.findLocalDiskData(rec.Alloc.Details().PreviousAllocation); known {
		if source == nil {
			return "", nil
		}
		return "", r.migrateLocalDisk(ctx, rec, source, notice)
	}
	var index uint64
	noData := map[cluster.ID]bool{}
	for failures := 0; ; {
		line, at, err := r.node.config.Control.Forebears(ctx, r.node.ID(), r.id, index)
		if code := cluster.CodeOf(err); err != nil && (code == cluster.CodeNotFound || code == cluster.CodeMethod) {
			return emptyDiskMessage("the servers run an older version that does not report the previous allocation's node"), nil
		}
		if err == nil {
			next := chooseMigrationSource(line, noData, r.node.ID(), rec.group().EphemeralDisk.Migrate)
			switch {
			case next.from == nil:
				return emptyDiskMessage(next.why), nil
			case next.why != "":
				notice(next.why)
				index = at
				continue
			}
			err = r.fetchDisk(ctx, rec, next.from, notice)
			if err == nil {
				return fmt.Sprintf("Migrated the data of allocation %s from node %s", next.from.ID.Short(), next.from.NodeName), nil
			}
			if cluster.CodeOf(err) == cluster.CodeNotFound {
				r.log.Info("the previous allocation has no data to migrate", "node", next.from.NodeName, "err", err)
				if next.from.Began {
					return emptyDiskMessage(fmt.Sprintf("node %s cannot provide the data of allocation %s: the data was garbage collected, or the node runs an older version", next.from.NodeName, next.from.ID.Short())), nil
				}
				noData[next.from.ID] = true
				continue
			}
		}
		if ctx.Err() != nil {
			return "", err
		}
		failures++
		notice(fmt.Sprintf("waiting for the data of the previous allocation: %v", err))
		timeutil.Sleep(ctx, timeutil.RetryDelay(failures))
		index = 0
	}
}

// migrationSource is the result of chooseMigrationSource. With only from set, migrate from that
// allocation. With both set, wait for it. Without from, start with an empty disk.
type migrationSource struct {
	from *cluster.PreviousAlloc
	why  string
}

// chooseMigrationSource picks from the chain of previous allocations, newest first. noData lists
// those known to have no data.
func chooseMigrationSource(line []cluster.PreviousAlloc, noData map[cluster.ID]bool, node cluster.ID, migrate bool) migrationSource {
	for i := range line {
		f := &line[i]
		switch {
		case f.Outdated, noData[f.ID], f.Lost && !f.Began:
		case f.Lost:
			return migrationSource{why: fmt.Sprintf("node %s, which has the data of allocation %s, is lost", f.NodeName, f.ID.Short())}
		case !f.Ended:
			return migrationSource{f, fmt.Sprintf("waiting for allocation %s on node %s to stop before migrating its data", f.ID.Short(), f.NodeName)}
		case f.NodeID != node && !migrate && f.Began:
			return migrationSource{why: fmt.Sprintf("the data of allocation %s stayed on node %s; set ephemeral_disk { migrate = true } to migrate it", f.ID.Short(), f.NodeName)}
		case f.NodeID != node && !migrate:
		default:
			return migrationSource{from: f}
		}
	}
	return migrationSource{}
}

// serveSnapshot archives the sticky directories of a finished allocation. One that never started
// has no data. With the parameter exact, the archive keeps holes and hard links.
func (n *Node) serveSnapshot(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	rec := run.record()
	exact, err := boolParam(r.URL.Query(), "exact", false)
	switch {
	case err != nil:
		return err
	case !rec.isDone():
		return cluster.Errorf(cluster.CodeRejected, "snapshot allocation %s: its tasks are still running; read files with GET /v1/client/fs/cat/%[1]s", run.id)
	case !rec.hasDiskData():
		return cluster.Errorf(cluster.CodeNotFound, "snapshot allocation %s: it never started", run.id)
	}
	dir := string(n.allocDir(run.id))
	if _, err := os.Stat(dir); errors.Is(err, os.ErrNotExist) {
		return cluster.Errorf(cluster.CodeNotFound, "snapshot allocation %s: its directory was removed", run.id)
	}
	http.NewResponseController(w).SetWriteDeadline(time.Time{})
	w.Header().Set("Content-Type", "application/x-tar")
	err = allocfs.Pack(w, dir, rec.stickyDirs(), exact)
	if err != nil && r.Context().Err() == nil { // the archive lacks its end marker
		run.log.Warn("cannot send allocation data for migration", "err", err)
	}
	return nil
}

// findLocalDiskData follows the replacement chain from id to the allocation with the newest data.
// known is false if the chain leaves this node. source is nil if there never was any data.
func (n *Node) findLocalDiskData(id cluster.ID) (source *allocRunner, known bool) {
	for !id.IsZero() {
		r := n.runner(id)
		if r == nil {
			return nil, false
		}
		if r.record().hasDiskData() {
			return r, true
		}
		id = r.record().Alloc.Details().PreviousAllocation
	}
	return nil, true
}

// fetchDisk moves or downloads the data of a finished allocation.
func (r *allocRunner) fetchDisk(ctx context.Context, rec allocRecord, from *cluster.PreviousAlloc, notice func(string)) error {
	if from.NodeID == r.node.ID() {
		source := r.node.runner(from.ID)
		if source == nil || !source.record().hasDiskData() {
			return cluster.Errorf(cluster.CodeNotFound, "not found on this node")
		}
		return r.migrateLocalDisk(ctx, rec, source, notice)
	}
	notice(fmt.Sprintf("Migrating the data of allocation %s from node %s", from.ID.Short(), from.NodeName))
	body, err := r.node.config.Control.Heritage(ctx, from.ID)
	if err != nil {
		return err
	}
	defer body.Close()
	dir := string(r.node.allocDir(r.id))
	stagingDir := filepath.Join(dir, ".arriving")
	defer fstree.RemoveAll(stagingDir)
	if err := errors.Join(fstree.RemoveAll(stagingDir), os.MkdirAll(dir, 0o700), os.Mkdir(stagingDir, 0o700)); err != nil {
		return err
	}
	if err := allocfs.Unpack(ctx, body, stagingDir); err != nil {
		return err
	}
	return r.moveStickyDirs(rec, stagingDir)
}

// migrateLocalDisk waits for an allocation on this node to finish, and takes its data.
func (r *allocRunner) migrateLocalDisk(ctx context.Context, rec allocRecord, from *allocRunner, notice func(string)) error {
	from.readers.Add(1) // prevents garbage collection
	defer from.readers.Add(-1)
	for !from.record().isDone() {
		notice(fmt.Sprintf("waiting for allocation %s to stop before taking over its data", from.id.Short()))
		if !timeutil.Sleep(ctx, 100*time.Millisecond) {
			return ctx.Err()
		}
	}
	return r.moveStickyDirs(rec, string(r.node.allocDir(from.id)))
}

// moveStickyDirs moves the sticky directories into this allocation from a directory with the same
// layout. Files already prepared for the tasks are kept.
func (r *allocRunner) moveStickyDirs(rec allocRecord, from string) error {
	dirs := r.node.allocDir(r.id)
	for i := range rec.Tasks {
		spec := rec.spec(i)
		user := r.node.newTaskSetup(rec, i, "", r.node.config.Drivers[spec.Driver], nil).task.User
		if err := dirs.Create(spec.Name, user, r.node.dirLayout(rec.Alloc, spec)); err != nil {
			return err
		}
	}
	root, err := os.OpenRoot(r.node.config.AllocDir)
	if err != nil {
		return err
	}
	defer root.Close()
	if from, err = filepath.Rel(root.Name(), from); err != nil {
		return err
	}
	for _, dir := range rec.stickyDirs() {
		source := filepath.Join(from, dir)
		var found bool
		err := fstree.WithAccess(root, func() (err error) {
			found, err = allocfs.HasDir(root, source)
			return err
		}, source)
		if err != nil {
			return err
		}
		if !found {
			continue // a new task
		}
		if err := allocfs.Merge(root, source, filepath.Join(r.id.String(), dir)); err != nil {
			return err
		}
	}
	return nil
}
