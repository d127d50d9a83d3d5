package supervise

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/cluster/cluster/internal/files/atomicfile"
)

const recordVersion = 1

var errNewerVersion = errors.New("it was written by a newer version: run that version")

// taskRecord is a task's journal entry. Its stages are: starting (no PID), started, exited (Exit is
// set: the main process is gone) and final (all processes are gone and the output is in the log
// files).
type taskRecord struct {
	Version   int
	Spec      Spec   // without the environment
	Boot      string // the kernel's boot ID
	Cgroup    string `json:",omitempty"`       // name under the parent cgroup; empty without cgroups
	Unified   string `json:",omitempty"`       // the parent in the unified hierarchy, if any
	NotForked bool   `json:"Unborn,omitempty"` // nothing was forked yet; used only without a v2 cgroup
	PID       int    `json:",omitempty"`
	Start     uint64 `json:",omitempty"` // start time of the main process, in ticks since boot
	Inode     uint64 `json:",omitempty"` // of its pidfds; 0 on older kernels
	Terminal  uint64 `json:",omitempty"` // device number of its terminal's devpts; 0 without a terminal
	StartedAt time.Time
	Exit      *Exit `json:",omitempty"`
	Final     bool  `json:",omitempty"`

	Stop StopPolicy `json:",omitzero"` // zero until an agent sets it
}

func (r *taskRecord) status() Status {
	s := Status{ID: r.Spec.ID, PID: r.PID, StartedAt: r.StartedAt}
	if r.Final {
		s.Exit = r.Exit
	}
	return s
}

// journal is a directory with one file per task. Records survive a supervisor crash. They are
// not synced: a reboot ends all tasks, and the agent then relies on its own journal.
type journal struct{ dir string }

func (j journal) path(id string) string { return filepath.Join(j.dir, fileName(id)+".json") }

// write atomically replaces the task's record.
func (j journal) write(r *taskRecord) error {
	b, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("record task %q: %w", r.Spec.ID, err)
	}
	if err := atomicfile.Write(j.path(r.Spec.ID), b, atomicfile.NoSync); err != nil {
		return fmt.Errorf("record task %q: %w", r.Spec.ID, err)
	}
	return nil
}

func (j journal) remove(id string) error {
	if err := os.Remove(j.path(id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove record of task %q: %w", id, err)
	}
	return nil
}

// read returns all records. It removes corrupt files, and logs them unless they are blank, which is normal
// after a power loss.
func (j journal) read(log *slog.Logger) ([]*taskRecord, error) {
	entries, err := os.ReadDir(j.dir)
	if err != nil {
		return nil, fmt.Errorf("read journal: %w", err)
	}
	var all []*taskRecord
	for _, e := range entries {
		path := filepath.Join(j.dir, e.Name())
		if strings.HasSuffix(path, atomicfile.TempSuffix) {
			os.Remove(path)
			continue
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return nil, fmt.Errorf("read journal: %w", err)
		}
		r, err := decodeRecord(b)
		if errors.Is(err, errNewerVersion) {
			return nil, fmt.Errorf("read journal: %s: %w", path, err)
		}
		if err == nil && j.path(r.Spec.ID) != path {
			err = fmt.Errorf("it belongs to task %q", r.Spec.ID)
		}
		if err != nil {
			if len(bytes.Trim(b, "\x00")) > 0 {
				log.Warn("journal record is corrupt, removing it", "file", path, "err", err)
			}
			os.Remove(path)
			continue
		}
		all = append(all, r)
	}
	return all, nil
}

func decodeRecord(b []byte) (*taskRecord, error) {
	r := new(taskRecord)
	if err := json.Unmarshal(b, r); err != nil {
		return nil, fmt.Errorf("decode record: %w", err)
	}
	switch {
	case r.Version > recordVersion:
		return nil, errNewerVersion
	case r.Version < 1:
		return nil, errors.New("decode record: missing version")
	case r.PID < 0 || r.PID == 1 || strings.ContainsAny(r.Cgroup, "/") || strings.HasPrefix(r.Cgroup, "."):
		return nil, errors.New("decode record: invalid process or cgroup for a task")
	case r.Unified != "" && (filepath.Clean(r.Unified) != r.Unified || !strings.HasPrefix(filepath.Base(r.Unified), "cluster-")):
		return nil, errors.New("decode record: the cgroup does not belong to this supervisor")
	case r.Final && r.Exit == nil:
		return nil, errors.New("decode record: final record has no exit status")
	}
	if err := r.Spec.validate(); err != nil {
		return nil, fmt.Errorf("decode record: %w", err)
	}
	return r, nil
}
