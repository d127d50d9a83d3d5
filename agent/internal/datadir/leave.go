// This file resets the data directory after the node has left its cluster.

package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/files/fstree"
)

// leftMarker records that the node has left its cluster.
type leftMarker struct {
	Cluster cluster.ID
	At      time.Time
}

func (d Dir) leavingFile() string { return filepath.Join(string(d), "leaving") }
func (d Dir) archiveDir() string  { return filepath.Join(string(d), "left") }

// LeftFile returns the path of the leftMarker in the archive of the node's previous state.
func (d Dir) LeftFile() string { return filepath.Join(d.archiveDir(), "left.json") }

// BeginLeaving records that the node has left its cluster. [Dir.FinishLeaving] completes the step.
func (d Dir) BeginLeaving(from cluster.ID, now time.Time) error {
	text, err := json.Marshal(leftMarker{from, now.UTC().Truncate(time.Second)})
	if err != nil {
		return err
	}
	return WriteFile(d.leavingFile(), string(text)+"\n")
}

// archivedPaths returns the paths that are archived when the node leaves.
func (d Dir) archivedPaths() []string {
	return []string{d.Server(), d.Gossip(), d.Nodes(), d.Client(), d.Allocs(), d.originFile(), d.AuditMark(), d.NodeIDFile()}
}

// FinishLeaving resets the directory for a new node if BeginLeaving was called. It deletes the
// node's key and moves the other state to the subdirectory "left". A mount point is archived in its
// own subdirectory "left" instead. FinishLeaving can be interrupted and repeated.
func (d Dir) FinishLeaving() error {
	switch _, err := os.Stat(d.leavingFile()); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("check whether the node has left its cluster: %w", err)
	}
	if err := d.removeArchive(); err != nil {
		return fmt.Errorf("leave the cluster: %w", err)
	}
	if err := os.MkdirAll(d.archiveDir(), 0o700); err != nil {
		return fmt.Errorf("leave the cluster: %w", err)
	}
	if err := os.RemoveAll(d.Identity()); err != nil {
		return fmt.Errorf("leave the cluster: %w", err)
	}
	for _, path := range d.archivedPaths() {
		err := moveReplacing(path, filepath.Join(d.archiveDir(), filepath.Base(path)))
		if errors.Is(err, syscall.EBUSY) {
			err = archiveInPlace(path)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("leave the cluster: %w", err)
		}
	}
	if err := os.Rename(d.leavingFile(), d.LeftFile()); err != nil {
		return fmt.Errorf("leave the cluster: %w", err)
	}
	return nil
}

// removeArchive deletes the archive of an earlier departure, its marker last. An archive without a
// marker holds what the current departure has moved so far, and is kept.
func (d Dir) removeArchive() error {
	if _, err := os.Stat(d.LeftFile()); err != nil {
		return nil
	}
	entries, err := os.ReadDir(d.archiveDir())
	if err != nil {
		return err
	}
	var all []string
	for _, entry := range entries {
		if path := filepath.Join(d.archiveDir(), entry.Name()); path != d.LeftFile() {
			all = append(all, path)
		}
	}
	for _, path := range d.archivedPaths() {
		if info, err := os.Stat(path); err == nil && info.IsDir() {
			all = append(all, inPlaceArchive(path))
		}
	}
	for _, path := range all {
		if err := fstree.RemoveAll(path); err != nil {
			return err
		}
	}
	return os.Remove(d.LeftFile())
}

// moveReplacing renames from to to. Anything already at to is from an earlier departure and is
// deleted.
func moveReplacing(from, to string) error {
	if _, err := os.Lstat(from); err != nil {
		return err
	}
	if err := fstree.RemoveAll(to); err != nil {
		return err
	}
	return os.Rename(from, to)
}

// inPlaceArchive returns the archive of a directory that cannot be moved.
func inPlaceArchive(dirPath string) string { return filepath.Join(dirPath, "left") }

// archiveInPlace moves the contents of a directory to its inPlaceArchive.
func archiveInPlace(dirPath string) error {
	all, err := os.ReadDir(dirPath)
	if err == nil {
		err = os.MkdirAll(inPlaceArchive(dirPath), 0o700)
	}
	for _, entry := range all {
		if path := filepath.Join(dirPath, entry.Name()); err == nil && path != inPlaceArchive(dirPath) {
			err = moveReplacing(path, filepath.Join(inPlaceArchive(dirPath), entry.Name()))
		}
	}
	return err
}

// CheckBootstrap returns an error unless a node without an identity may start a new cluster. That
// requires bootstrap, and that the node has not left a cluster.
func (d Dir) CheckBootstrap(bootstrap bool) error {
	if err := d.leftError(); err != nil || bootstrap {
		return err
	}
	return cluster.Errorf(cluster.CodeInvalid, "open data directory %s: this node does not belong to a cluster yet: "+
		"start the first node with -bootstrap, and other nodes with -join and a join token (cluster join-token)", d)
}

// leftError returns an error that explains how to continue if the node has left a cluster, and
// otherwise nil.
func (d Dir) leftError() error {
	var marker leftMarker
	err := atomicfile.ReadJSON(d.LeftFile(), &marker)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", d.LeftFile(), err)
	}
	return cluster.Errorf(cluster.CodeInvalid, "open data directory %s: this node left its cluster (%s) on %s: rejoin with a join token (-join, see `cluster join-token -h`), "+
		"or remove %s to bootstrap a new cluster", d, marker.Cluster, marker.At.Format(time.DateTime), d.archiveDir())
}
