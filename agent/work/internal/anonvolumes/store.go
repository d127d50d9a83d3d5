// Package anonvolumes stores a node's anonymous volumes, and passes each from one allocation of a
// replica to the next.
//
// A volume is unwritten while it has only the image's files. Such a volume is discarded with its
// allocation, so that the next one gets the files of its own image. A written volume stays until a user
// deletes it.
package anonvolumes

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/lists"
)

// The entries in the directory of a volume, which is named after its ID.
const recordFile, dataDir = "volume.json", "data"

// trashSuffix marks a directory that is being deleted.
const trashSuffix = ".deleted"

// Config configures a Store. Its functions are called while the store is locked.
type Config struct {
	Dir     string                          // absolute; created with the first volume
	Active  func(alloc cluster.ID) bool     // reports whether the allocation's tasks may still run
	Publish func([]cluster.AnonymousVolume) // gets the written volumes, also if they are unchanged
}

// Store is safe for concurrent use.
type Store struct {
	config Config

	mu      sync.Mutex
	volumes []*volume // oldest first
}

type volume struct {
	cluster.AnonymousVolume
	CreatedAt   time.Time
	Written     bool
	Digest      string // of the unwritten files; "" until the task has started
	ContentHash string `json:",omitempty"` // see hashUntracked
	// Superseded means that its task restarts to get an earlier allocation's data. What it writes until
	// then, as on its stop signal, must not win over that data.
	Superseded bool `json:",omitempty"`

	starting bool // its driver may be copying the image's files
}

// Open loads the volumes. It returns an error for each one that it cannot load, and leaves those alone.
func Open(config Config) (s *Store, problems []error) {
	s = &Store{config: config}
	entries, err := os.ReadDir(config.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		problems = append(problems, err)
	}
	for _, entry := range entries {
		id, err := cluster.ParseID(entry.Name())
		if err != nil {
			continue
		}
		v := new(volume)
		err = atomicfile.ReadJSON(filepath.Join(s.dir(id), recordFile), v)
		if err != nil {
			problems = append(problems, fmt.Errorf("read the record of %s: %w", s.dir(id), err))
			continue
		}
		v.ID, v.HostPath = id, filepath.Join(s.dir(id), dataDir)
		s.volumes = append(s.volumes, v)
	}
	lists.SortStable(s.volumes, func(a, b *volume) int { return a.CreatedAt.Compare(b.CreatedAt) })
	s.publish()
	return s, problems
}

func (s *Store) dir(id cluster.ID) string { return filepath.Join(s.config.Dir, id.String()) }

// InUseError means that the replica's data belongs to an allocation that has not finished.
type InUseError struct{ Alloc cluster.ID }

func (e *InUseError) Error() string {
	return fmt.Sprintf("waiting for allocation %s to stop before taking over its anonymous volume", e.Alloc.Short())
}

// Acquire returns the directory for a path of an allocation's task: the one that it has written to,
// or else the replica's newest data, or else an unwritten one. want lacks ID, HostPath and UsedAt. Call
// Started after the attempt to start the task.
func (s *Store) Acquire(want cluster.AnonymousVolume) (dir string, written bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.publish()
	own, earlier, err := s.find(want)
	switch {
	case err != nil:
		return "", false, err
	case own != nil && (own.Written && !own.Superseded || earlier == nil || s.config.Active(earlier.AllocID)):
	case earlier == nil:
		own, err = s.create(want)
	case s.config.Active(earlier.AllocID):
		return "", false, &InUseError{earlier.AllocID}
	default:
		if own != nil {
			err = s.discard(own)
		}
		if own = earlier; err == nil {
			err = s.update(own, func(v *volume) { v.AllocID, v.UsedAt = want.AllocID, time.Now().UnixNano() })
		}
	}
	if err != nil {
		return "", false, err
	}
	own.starting, own.Superseded = true, false
	return own.HostPath, own.Written, nil
}

// find returns the allocation's own volume for the path, and the newest written one of another
// allocation of the replica. Each can be nil.
func (s *Store) find(want cluster.AnonymousVolume) (own, earlier *volume, err error) {
	for _, v := range s.volumes {
		if !v.BelongsTo(cluster.JobKey{Namespace: want.Namespace, ID: want.JobID}, want.TaskGroup, want.Index) || v.Task != want.Task || v.Path != want.Path {
			continue
		}
		if err := s.check(v, true); err != nil {
			return nil, nil, err
		}
		if v.AllocID == want.AllocID {
			own = v
		} else if v.Written && (earlier == nil || v.UsedAt >= earlier.UsedAt) {
			earlier = v
		}
	}
	return own, earlier, nil
}

func (s *Store) create(want cluster.AnonymousVolume) (*volume, error) {
	var seed [16]byte
	rand.Read(seed[:])
	v := &volume{AnonymousVolume: want, CreatedAt: time.Now()}
	v.ID, v.UsedAt = cluster.IDFrom(seed, 0), v.CreatedAt.UnixNano()
	v.HostPath = filepath.Join(s.dir(v.ID), dataDir)
	err := os.MkdirAll(v.HostPath, 0o711)
	if err == nil {
		err = os.Chmod(v.HostPath, 0o755)
	}
	if err == nil {
		err = s.update(v, func(*volume) {})
	}
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(s.dir(v.ID)))
	}
	s.volumes = append(s.volumes, v)
	return v, nil
}

// update changes a volume only if its record can be written.
func (s *Store) update(v *volume, edit func(*volume)) error {
	next := *v
	edit(&next)
	err := atomicfile.WriteJSON(filepath.Join(s.dir(v.ID), recordFile), &next, atomicfile.SyncAll)
	if err == nil {
		*v = next
	}
	return err
}

// Started records the current files of a task's unwritten volumes, so that later changes are detected.
func (s *Store) Started(alloc cluster.ID, task string) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.publish()
	for _, v := range s.volumes {
		if v.AllocID != alloc || v.Task != task || !v.starting {
			continue
		}
		if v.starting = false; !v.Written {
			found := scan(v.HostPath, v.CreatedAt)
			err = errors.Join(err, s.update(v, func(v *volume) {
				if v.Written, v.Digest = found.isWritten(""), found.digest; !v.Written {
					v.ContentHash = hashUntracked(v.HostPath)
				}
			}))
		}
	}
	return err
}

// check finds out whether a volume has been written to. Only with exact does it read any content.
func (s *Store) check(v *volume, exact bool) error {
	if v.Written || v.starting {
		return nil
	}
	found := scan(v.HostPath, v.CreatedAt)
	compare := exact && !found.empty && v.ContentHash != ""
	if !found.isWritten(v.Digest) && (!compare || hashUntracked(v.HostPath) == v.ContentHash) {
		return nil
	}
	v.Written = true // also if the disk is full
	return s.update(v, func(*volume) {})
}

// Check finds out which of an allocation's volumes have been written to.
func (s *Store) Check(alloc cluster.ID) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.publish()
	for _, v := range s.volumes {
		if v.AllocID == alloc {
			err = errors.Join(err, s.check(v, true))
		}
	}
	return err
}

// Sweep checks all volumes, and deletes the unwritten ones of finished allocations.
func (s *Store) Sweep() error { return errors.Join(s.discardUnused(), s.emptyTrash()) }

func (s *Store) discardUnused() (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.publish()
	for _, v := range slices.Clone(s.volumes) {
		finished := !s.config.Active(v.AllocID) // before the check, which must see the last write
		v.starting = v.starting && !finished
		if err = errors.Join(err, s.check(v, finished)); finished && !v.Written {
			err = errors.Join(err, s.discard(v))
		}
	}
	return err
}

// Supersede returns the unwritten volumes whose tasks must restart to get the data of a finished
// allocation. That data was written while both allocations ran.
func (s *Store) Supersede(finished cluster.ID) (all []cluster.AnonymousVolume, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.publish()
	if !slices.ContainsFunc(s.volumes, func(v *volume) bool { return v.AllocID == finished && v.Written }) {
		return nil, nil
	}
	for _, v := range s.volumes {
		if v.Written {
			continue
		}
		// find scans the replica's volumes, so it can discover that v is written after all.
		if _, earlier, _ := s.find(v.AnonymousVolume); earlier != nil && earlier.AllocID == finished && !v.Written {
			v.Superseded = true // also if the disk is full
			all, err = append(all, v.AnonymousVolume), errors.Join(err, s.update(v, func(*volume) {}))
		}
	}
	return all, err
}

// Delete deletes a volume that is not in use. An unknown one is not an error.
func (s *Store) Delete(id cluster.ID) error {
	s.mu.Lock()
	var err error
	switch i := slices.IndexFunc(s.volumes, func(v *volume) bool { return v.ID == id }); {
	case i < 0:
	case s.config.Active(s.volumes[i].AllocID):
		err = cluster.Errorf(cluster.CodeRejected, "allocation %s uses it: stop job %q first", s.volumes[i].AllocID.Short(), s.volumes[i].JobID)
	default:
		err = s.discard(s.volumes[i])
	}
	s.publish()
	s.mu.Unlock()
	return cmp.Or(err, s.emptyTrash())
}

// discard leaves the slow part of a deletion to emptyTrash, which needs no lock.
func (s *Store) discard(v *volume) error {
	if err := os.Rename(s.dir(v.ID), s.dir(v.ID)+trashSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s.volumes = slices.DeleteFunc(s.volumes, func(other *volume) bool { return other == v })
	return nil
}

func (s *Store) emptyTrash() (err error) {
	entries, _ := os.ReadDir(s.config.Dir) // it may not exist
	for _, entry := range entries {
		if filepath.Ext(entry.Name()) == trashSuffix {
			err = errors.Join(err, fstree.RemoveAll(filepath.Join(s.config.Dir, entry.Name())))
		}
	}
	return err
}

func (s *Store) publish() {
	var written []cluster.AnonymousVolume
	for _, v := range s.volumes {
		if v.Written {
			written = append(written, v.AnonymousVolume)
		}
	}
	s.config.Publish(written)
}
