// This file archives the logs of allocations before garbage collection, and serves the search and the
// purge of a node's logs.

package work

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/shirou/gopsutil/v4/disk"

	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/agent/work/internal/logstore"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/text/logsearch"
)

const (
	// logArchiveDir is in Config.Dir.
	logArchiveDir = "logs"
	// purgedLogsFile, in an allocation's directory, means that its logs must not be archived.
	purgedLogsFile = ".logs-purged"
	// ampleFreeBytes is the free space with which a disk keeps its archive, however large the used part is.
	ampleFreeBytes = 10 << 30
)

func (n *Node) newLogArchive() *logstore.Archive {
	var reads diskio.Queue
	return logstore.New(logstore.Config{
		Dir: filepath.Join(n.config.Dir, logArchiveDir), Retention: n.config.LogRetention, MaxBytes: n.config.LogRetentionBytes,
		DiskExcess: func() int64 {
			use, err := diskio.Read(&reads, func() (*disk.UsageStat, error) { return disk.Usage(n.config.Dir) })
			if err != nil {
				return 0
			}
			overThreshold := int64(use.Used) - int64(float64(use.Used+use.Free)*n.config.GCDiskUsage/100) + 1 // GC starts at the threshold
			return min(overThreshold, cmp.Or(n.config.ampleFreeBytes, ampleFreeBytes)-int64(use.Free))
		},
	})
}

// describeLogs returns an allocation without its logs.
func describeLogs(rec *allocRecord) *logstore.Alloc {
	a, job := rec.Alloc, rec.Alloc.Job
	described := &logstore.Alloc{Namespace: job.Namespace, CreateIndex: a.CreateIndex, Started: cmp.Or(rec.Received, a.CreateTime),
		Source: logsearch.Source{Job: job.ID, Group: a.TaskGroup, AllocID: a.ID, AllocName: a.Name(), Replica: fmt.Sprintf("%s[%d]", a.TaskGroup, a.Index)}}
	if !job.IsBackupTest() { // its output is not the service's
		described.Source.ParentJob, described.Source.Project = job.ParentID, job.Meta[cluster.MetaComposeProject]
		described.Source.KubeObject = job.Meta[cluster.MetaKubeObject]
	}
	if job.IsSystem() {
		described.Source.Replica += a.NodeID.String()
	}
	if job.ProjectName() != "" {
		described.Containers = map[string]string{}
	}
	for _, t := range rec.Tasks {
		if described.Tasks = append(described.Tasks, t.Name); described.Containers != nil {
			described.Containers[t.Name] = a.ContainerName(t.Name)
		}
	}
	return described
}

// allocLogs is an allocation with snapshots of its logs.
type allocLogs struct {
	*logstore.Alloc
	positions []logsearch.Position
	snapshots []*allocfs.LogSnapshot
}

// snapshotLogs returns the logs that the query selects, as far as it can list them. Close the result in
// any case.
func (n *Node) snapshotLogs(r *allocRunner, q logsearch.Query) (logs allocLogs, err error) {
	rec := r.record()
	logs.Alloc = describeLogs(rec)
	lifetime := logstore.Span{First: logs.Started, Last: math.MaxInt64}
	if rec.isDone() {
		lifetime.Last = max(rec.finishedAt(), logs.Started)
	}
	for i, task := range logs.Tasks {
		for _, stream := range []string{"stdout", "stderr"} {
			if rec.spec(i) == nil || !q.Selects(logs.SourceOf(task, stream)) {
				continue
			}
			snapshot, err := allocfs.SnapshotLog(n.fileTree(r), task, stream, rec.spec(i).LogConfig, lifetime)
			if err != nil {
				return logs, err
			}
			if q.Positions {
				if rec.Tasks[i].State != cluster.TaskDead {
					snapshot.CutAtLastLine()
				}
				file, offset := snapshot.End()
				logs.positions = append(logs.positions, logsearch.Position{AllocID: r.id, Task: task, Stream: stream, File: file, Offset: offset})
			}
			logs.snapshots = append(logs.snapshots, snapshot)
			logs.Logs = append(logs.Logs, logstore.TaskLog{Task: task, Stream: stream, Rotated: snapshot.IsRotated(), Log: snapshot})
		}
	}
	return logs, nil
}

func (l allocLogs) close() {
	for _, snapshot := range l.snapshots {
		snapshot.Close()
	}
}

// archiveLogs archives the logs of a finished allocation. It only logs a failure, which must not keep
// the allocation's disk space in use.
func (n *Node) archiveLogs(r *allocRunner) {
	if n.areLogsPurged(r) || r.record().Alloc.Job.IsBackupTest() {
		return
	}
	logs, err := n.snapshotLogs(r, logsearch.Query{})
	defer logs.close()
	if err = cmp.Or(err, n.logArchive.Add(logs.Alloc, n.config.Clock.Now())); err != nil {
		n.log.Warn("cannot archive the logs of an allocation; some may be lost", "alloc", r.id.String(), "err", err)
	}
}

func (n *Node) trimLogArchive() {
	if err := n.logArchive.Trim(n.config.Clock.Now()); err != nil {
		n.log.Warn("cannot delete old logs from the archive", "err", err)
	}
}

func (n *Node) purgedLogsPath(r *allocRunner) string {
	return filepath.Join(string(n.allocDir(r.id)), purgedLogsFile)
}

func (n *Node) areLogsPurged(r *allocRunner) bool {
	_, err := os.Lstat(n.purgedLogsPath(r))
	return err == nil
}

// parseLogSearch returns the search of a request, and the allocations that it covers.
func (n *Node) parseLogSearch(r *http.Request) (s logstore.Search, covered []*allocRunner, err error) {
	params := r.URL.Query()
	s = logstore.Search{Namespace: params.Get("namespace"), NodeName: n.Self().Name, Denied: params["deny"]}
	if s.Query, err = logsearch.ParseQuery(params); err != nil {
		return s, nil, err
	}
	if s.MinIndex, err = strconv.ParseUint(cmp.Or(params.Get("min_index"), "0"), 10, 64); err != nil {
		return s, nil, cluster.Errorf(cluster.CodeInvalid, "parameter min_index must be a Raft index")
	}
	return s, slices.DeleteFunc(n.allRunners(), func(r *allocRunner) bool { return !s.Covers(describeLogs(r.record())) }), nil
}

func (n *Node) serveLogSearch(w http.ResponseWriter, r *http.Request) error {
	search, runners, err := n.parseLogSearch(r)
	if err != nil {
		return err
	}
	http.NewResponseController(w).SetWriteDeadline(time.Time{}) // the server reads at the pace of its caller
	out := logsearch.NewWriter(w)
	var live []*logstore.Alloc
	for _, run := range runners {
		if n.areLogsPurged(run) {
			continue
		}
		run.readers.Add(1)
		defer run.readers.Add(-1)
		logs, err := n.snapshotLogs(run, search.Query)
		defer logs.close()
		if err != nil {
			out.Gap(logsearch.Gap{Kind: logsearch.GapUnreadable, Job: logs.Source.Job,
				Message: fmt.Sprintf("node %s cannot list the logs of %s, so they are missing: %v", search.NodeName, logs.Source.AllocName, err)})
		}
		for _, position := range logs.positions {
			if !search.Denies(logs.Source.Job) {
				out.Position(position)
			}
		}
		live = append(live, logs.Alloc)
	}
	if n.logArchive.Search(r.Context(), search, live, out) == nil { // otherwise the server has disconnected
		out.End()
	}
	return nil
}

// serveLogJobs lists the jobs that a search of a project covers. Launches count as their parent.
func (n *Node) serveLogJobs(w http.ResponseWriter, r *http.Request) error {
	search, runners, err := n.parseLogSearch(r)
	if err != nil {
		return err
	}
	jobs, err := n.logArchive.Services(search)
	if err != nil {
		return err
	}
	for _, run := range runners {
		jobs = append(jobs, describeLogs(run.record()).Source.Service())
	}
	slices.Sort(jobs)
	return writeJSON(w, r, slices.Compact(jobs))
}

// serveLogPurge deletes the logs of a job. Allocations that are still stopping are marked, and garbage
// collection removes them as soon as they have finished.
func (n *Node) serveLogPurge(w http.ResponseWriter, r *http.Request) error {
	search, runners, err := n.parseLogSearch(r)
	if err != nil {
		return err
	}
	defer n.triggerGC()
	for _, run := range runners {
		if err := atomicfile.WriteConcurrent(n.purgedLogsPath(run), nil, atomicfile.SyncAll); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("purge logs: %w", err)
		}
	}
	n.gcMu.Lock() // an allocation may be being archived
	defer n.gcMu.Unlock()
	for _, job := range search.Jobs {
		if err := n.logArchive.Purge(search.Namespace, job); err != nil {
			return fmt.Errorf("purge logs: %w", err)
		}
	}
	return writeJSON(w, r, nil)
}

// serveArchivedLog is serveLogs for an allocation that was garbage collected.
func (n *Node) serveArchivedLog(id cluster.ID, w http.ResponseWriter, r *http.Request) error {
	q, err := parseLogQuery(r.URL.Query())
	if err != nil {
		return err
	}
	log, err := n.logArchive.OpenLog(id, q.task, q.stream)
	if err != nil {
		return err
	}
	from, err := allocfs.OpenArchivedLog(log, q.task, q.stream, q.StreamOptions)
	if err != nil {
		return err
	}
	defer from.Close()
	http.NewResponseController(w).SetWriteDeadline(time.Time{})
	if err := allocfs.Stream(r.Context(), w, from, q.StreamOptions); err != nil && r.Context().Err() == nil {
		n.log.Warn("cannot read archived logs", "alloc", id.String(), "err", err)
		panic(http.ErrAbortHandler) // a partial log must not look complete
	}
	return nil
}
