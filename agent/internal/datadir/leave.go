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

// departure is what the data directory of a node that left says.
type departure struct {
	Cluster cluster.ID
	At      time.Time
}

func (d Dir) leaving() string { return filepath.Join(string(d), "leaving") }
func (d Dir) left() string    { return filepath.Join(string(d), "left") }

// leftRecord is the departure's place in the folder of what the node had before it left.
func (d Dir) leftRecord() string { return filepath.Join(d.left(), "left.json") }

// BeginLeaving writes down that the node has left.
func (d Dir) BeginLeaving(from cluster.ID, now time.Time) error {
	text, err := json.Marshal(departure{from, now.UTC().Truncate(time.Second)})
	if err != nil {
		return err
	}
	return WriteFile(d.leaving(), string(text)+"\n")
}

// leaves is what a node that left has no more.
func (d Dir) leaves() []string {
	return []string{d.Server(), d.Gossip(), d.Nodes(), d.Client(), d.Allocs(), d.placeFile(), d.AuditMark(), filepath.Join(string(d), "node-id")}
}

// FinishLeaving makes the directory that of a new node, if its node has left: what the old one had is moved to one folder,
// without its key. A folder that is a disk of its own keeps it, in a folder "left" there. It may be interrupted and done again.
func (d Dir) FinishLeaving() error {
	if _, err := os.Stat(d.leaving()); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := d.forgetLeft(); err != nil {
		return fmt.Errorf("leave the cluster: %w", err)
	}
	if err := os.MkdirAll(d.left(), 0o700); err != nil {
		return fmt.Errorf("leave the cluster: %w", err)
	}
	if err := os.RemoveAll(d.Identity()); err != nil {
		return fmt.Errorf("leave the cluster: %w", err)
	}
	for _, path := range d.leaves() {
		err := replace(path, filepath.Join(d.left(), filepath.Base(path)))
		if errors.Is(err, syscall.EBUSY) {
			err = putAside(path)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("leave the cluster: %w", err)
		}
	}
	if err := os.Rename(d.leaving(), d.leftRecord()); err != nil {
		return fmt.Errorf("leave the cluster: %w", err)
	}
	return nil
}

// forgetLeft removes what is kept of an earlier departure, its record last: where there is none, the folder has what the present one has moved so far.
func (d Dir) forgetLeft() error {
	if _, err := os.Stat(d.leftRecord()); err != nil {
		return nil
	}
	kept, err := os.ReadDir(d.left())
	if err != nil {
		return err
	}
	var all []string
	for _, one := range kept {
		if path := filepath.Join(d.left(), one.Name()); path != d.leftRecord() {
			all = append(all, path)
		}
	}
	for _, path := range d.leaves() {
		if about, err := os.Stat(path); err == nil && about.IsDir() {
			all = append(all, aside(path))
		}
	}
	for _, path := range all {
		if err := fstree.RemoveAll(path); err != nil {
			return err
		}
	}
	return os.Remove(d.leftRecord())
}

// replace moves what is at one path to another. What is there is of an earlier departure, as the present one has not come so far.
func replace(from, to string) error {
	if _, err := os.Lstat(from); err != nil {
		return err
	}
	if err := fstree.RemoveAll(to); err != nil {
		return err
	}
	return os.Rename(from, to)
}

// aside is where a folder that cannot be moved keeps what the node had there before it left.
func aside(folder string) string { return filepath.Join(folder, "left") }

// putAside moves all that is in the folder there.
func putAside(folder string) error {
	all, err := os.ReadDir(folder)
	if err == nil {
		err = os.MkdirAll(aside(folder), 0o700)
	}
	for _, one := range all {
		if path := filepath.Join(folder, one.Name()); err == nil && path != aside(folder) {
			err = replace(path, filepath.Join(aside(folder), one.Name()))
		}
	}
	return err
}

// CheckBootstrap refuses to begin a new cluster with a node that belongs to none, unless it is said that it may.
func (d Dir) CheckBootstrap(bootstrap bool) error {
	if err := d.leftWords(); err != nil || bootstrap {
		return err
	}
	return cluster.Errorf(cluster.CodeInvalid, "open data directory %s: this node does not belong to a cluster yet: "+
		"start the first node with -bootstrap, and other nodes with -join and a join token (cluster join-token)", d)
}

// leftWords is the error for a node that left its cluster and joined none since; nil if it did not.
func (d Dir) leftWords() error {
	text, err := os.ReadFile(d.leftRecord())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var from departure
	if err == nil {
		err = json.Unmarshal(text, &from)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", d.leftRecord(), err)
	}
	return cluster.Errorf(cluster.CodeInvalid, "open data directory %s: this node left its cluster (%s) on %s: rejoin with a join token (-join, see `cluster join-token -h`), "+
		"or remove %s to bootstrap a new cluster", d, from.Cluster, from.At.Format(time.DateTime), d.left())
}
