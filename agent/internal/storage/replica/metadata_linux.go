// This file stores what a node must remember about a replica.

package replica

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"

	"github.com/cluster/cluster/agent/internal/storage/drbd"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

const metadataFile, imageFile = "replica.json", "disk.img"

// Dir returns the directory of the replicas in a node's volume directory.
func Dir(volumeDir string) string { return filepath.Join(volumeDir, "replicas") }

// metadata is the content of metadataFile.
type metadata struct {
	// Volume has the settings, and the saved revision of the record; see arbiter.MustSave.
	Volume       cluster.Volume
	Device       string `json:",omitempty"`
	StorageBytes int64  // see drbd.Storage.Bytes
	// CapacityBytes is the largest requested size that the storage has reached.
	CapacityBytes int64
	LocalCopy     localCopy  `json:",omitempty"`
	Compared      comparison `json:",omitzero"`
	Deleting      bool       `json:",omitempty"`
	// Unlisted is set while the replica is an old copy, so that it claims no name without servers.
	Unlisted bool `json:",omitempty"`
}

func readMetadata(dir string) (meta metadata, err error) {
	text, err := os.ReadFile(filepath.Join(dir, metadataFile))
	if err == nil {
		err = json.Unmarshal(text, &meta)
	}
	if err == nil && meta.Volume.Replication == nil {
		err = errors.New("it has no replication state")
	}
	return meta, err
}

// settingsOf returns the part of a volume that its store keeps.
func settingsOf(v *cluster.Volume) cluster.Volume {
	return cluster.Volume{ID: v.ID, Namespace: v.Namespace, Name: v.Name, PluginID: v.PluginID, Parameters: v.Parameters,
		RequestedCapabilities: v.RequestedCapabilities, RestoreTarget: v.RestoreTarget, CreateTime: v.CreateTime}
}

func sameSettings(a, b *cluster.Volume) bool { return reflect.DeepEqual(settingsOf(a), settingsOf(b)) }

func (c *controller) dir() string { return filepath.Join(c.Dir, c.id.String()) }

func (c *controller) storage() drbd.Storage {
	s := drbd.Storage{Replica: c.id, Path: c.meta.Device, IsDevice: c.meta.Device != "", Bytes: c.meta.StorageBytes}
	if !s.IsDevice {
		s.Path = filepath.Join(c.dir(), imageFile)
	}
	return s
}

// save changes the metadata durably. It touches the disk only if edit changes something.
func (c *controller) save(edit func(*metadata)) error {
	next := c.meta
	edit(&next)
	if reflect.DeepEqual(next, c.meta) {
		return nil
	}
	text, err := json.Marshal(next)
	if err == nil {
		err = errors.Join(os.MkdirAll(c.dir(), 0o700), atomicfile.SyncDir(c.Dir), atomicfile.SyncDir(filepath.Dir(c.Dir)))
	}
	if err == nil {
		err = atomicfile.Write(filepath.Join(c.dir(), metadataFile), text, atomicfile.SyncAll)
	}
	if err != nil {
		return fmt.Errorf("save the replica's state: %w", err)
	}
	c.setMetadata(next)
	return nil
}

func (c *controller) setMetadata(meta metadata) {
	c.mu.Lock()
	c.meta = meta
	c.mu.Unlock()
	c.host.Publish()
}

// checkWritable returns an error if the disk has no room to save the metadata.
func (c *controller) checkWritable() error {
	probe := filepath.Join(c.dir(), "probe")
	defer os.Remove(probe)
	if err := atomicfile.Write(probe, make([]byte, 64<<10), atomicfile.SyncAll); err != nil {
		return fmt.Errorf("%w: free up space on the node's disk", err)
	}
	return nil
}
