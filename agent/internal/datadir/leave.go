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

	"github.com/cluster/cluster/agent/internal/fstree"
	"github.com/cluster/cluster/cluster"
)

// leftMarker is what the data directory of a node that left says.
type leftMarker struct {
	Cluster cluster.ID
	At      time.Time
}

func (d Dir) leavingFile() string { return filepath.Join(string(d), "leaving") }
func (d Dir) archiveDir() string  { return filepath.Join(string(d), "left") }

// leftFile is the departure's place in the folder of what the node had before it left.
func (d Dir) leftFile() string { return filepath.Join(d.archiveDir(), "left.json") }

// BeginLeaving writes down that the node has left.
func (d Dir) BeginLeaving(from cluster.ID, now time.Time) error {
	text, err := json.Marshal(leftMarker{from, now.UTC().Truncate(time.Second)})
	if err != nil {
		return err
	}
	return WriteFile(d.leavingFile(), string(text)+"\n")
}

// archivedPaths is what a node that left has no more.
func (d Dir) archivedPaths() []string {
	return []string{d.Server(), d.Gossip(), d.Nodes(), d.Client(), d.Allocs(), d.originFile(), d.AuditMark(), filepath.Join(string(d), "node-id")}
}

// FinishLeaving makes the directory that of a new node, if its node has left: what the old one had is moved to one folder,
// without its key. A folder that is a disk of its own keeps it, in a folder "left" there. It may be interrupted and done again.
func (d Dir) FinishLeaving() error {
	if _, err := os.Stat(d.leavingFile()); errors.Is(err, fs.ErrNotExist) {
		return nil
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
	if err := os.Rename(d.leavingFile(), d.leftFile()); err != nil {
		return fmt.Errorf("leave the cluster: %w", err)
	}
	return nil
}

// removeArchive removes what is kept of an earlier departure, its record last: where there is none, the folder has what the present one has moved so far.
func (d Dir) removeArchive() error {
	if _, err := os.Stat(d.leftFile()); err != nil {
		return nil
	}
	entries, err := os.ReadDir(d.archiveDir())
	if err != nil {
		return err
	}
	var all []string
	for _, entry := range entries {
		if path := filepath.Join(d.archiveDir(), entry.Name()); path != d.leftFile() {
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
	return os.Remove(d.leftFile())
}

// moveReplacing moves what is at one path to another. What is there is of an earlier departure, as the present one has not come so far.
func moveReplacing(from, to string) error {
	if _, err := os.Lstat(from); err != nil {
		return err
	}
	if err := fstree.RemoveAll(to); err != nil {
		return err
	}
	return os.Rename(from, to)
}

// inPlaceArchive is where a folder that cannot be moved keeps what the node had there before it left.
func inPlaceArchive(dirPath string) string { return filepath.Join(dirPath, "left") }

// archiveInPlace moves all that is in the folder there.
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

// CheckBootstrap refuses to begin a new cluster with a node that belongs to none, unless it is said that it may.
func (d Dir) CheckBootstrap(bootstrap bool) error {
	if err := d.leftError(); err != nil || bootstrap {
		return err
	}
	return cluster.Errorf(cluster.CodeInvalid, "open data directory %s: this node does not belong to a cluster yet: "+
		"start the first node with -bootstrap, and other nodes with -join and a join token (cluster join-token)", d)
}

// leftError is the error for a node that left its cluster and joined none since; nil if it did not.
func (d Dir) leftError() error {
	text, err := os.ReadFile(d.leftFile())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var marker leftMarker
	if err == nil {
		err = json.Unmarshal(text, &marker)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", d.leftFile(), err)
	}
	return cluster.Errorf(cluster.CodeInvalid, "open data directory %s: this node left its cluster (%s) on %s: rejoin with a join token (-join, see `cluster join-token -h`), "+
		"or remove %s to bootstrap a new cluster", d, marker.Cluster, marker.At.Format(time.DateTime), d.archiveDir())
}
