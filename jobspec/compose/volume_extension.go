// This file reads the x-cluster extension of a top-level volume: its storage and replication.

package compose

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/bytesize"
)

// volumeExtension returns a Volume with only the settings of a top-level volume's extension.
func (t *translator) volumeExtension(name string) *Volume {
	v, at := t.Project.Volumes[name], []string{"volumes", name, extensionKey}
	value, set := v.Extensions[extensionKey]
	settings, isMapping := value.(map[string]any)
	if set && !isMapping {
		t.fail(at, "expected a mapping, such as { replicas: 2, size: 20GB } or { backup: { destination: offsite } }")
	}
	volume, replication := new(Volume), new(project.Replication)
	var replicationKeys []string
	for _, key := range sortedKeys(settings) {
		var err error
		switch key {
		case "backup":
			volume.Backup = t.backupPolicy(v, append(slices.Clone(at), key), settings[key])
		case "class", "access", "failover":
			err = setStorageKey(volume, key, scalar(settings[key]))
		default:
			replicationKeys, err = append(replicationKeys, key), setReplicationKey(replication, key, settings[key])
		}
		if err != nil {
			t.fail(append(slices.Clone(at), key), "%v", err)
			return new(Volume)
		}
	}
	if volume.Class == cluster.ClassReplicated {
		replicationKeys, replication.Replicas = append(replicationKeys, "class"), cmp.Or(replication.Replicas, 2)
	}
	if len(replicationKeys) > 0 {
		volume.Replication = replication
		t.checkReplication(v, at, replication, replicationKeys[0])
	}
	t.checkStorage(v, at, volume)
	return volume
}

// checkReplication names key if the settings lack the number of replicas.
func (t *translator) checkReplication(v types.VolumeConfig, at []string, r *project.Replication, key string) {
	switch {
	case bool(v.External):
		t.fail(at, "the project does not manage an external volume: replicate it with `cluster volume create -replicas 2`")
	case t.kindOf(v) != plainVolume:
		t.fail(at, "a volume with a driver or driver_opts cannot be replicated: remove those, or replicas")
	case r.Replicas == 0:
		t.fail(at, "%s applies only to a replicated volume: add replicas: 2, or remove it", key)
	case r.Replicas == 2 && r.Size == 0:
		t.fail(at, "a replicated volume has a fixed size: add one, as in { replicas: 2, size: 20GB }")
	case r.Replicas == 1: // the other keys may stay, so that a variable can set replicas
		*r = project.Replication{ReplicationSpec: cluster.ReplicationSpec{Replicas: 1}}
	}
}

func (t *translator) checkStorage(v types.VolumeConfig, at []string, volume *Volume) {
	sharing, replicated := volume.Access != "" || volume.Failover != "", volume.Replication.Replicated()
	switch kind := t.kindOf(v); {
	case volume.Class == "" && !sharing:
	case bool(v.External):
		t.fail(at, "the project does not manage an external volume: set its class, access and failover with `cluster volume create`")
	case volume.Class != "" && kind != plainVolume:
		t.fail(at, "class applies only to a volume without a driver or driver_opts: remove those, or class")
	case volume.Class != "" && volume.Replication != nil && (project.IsSharedClass(volume.Class) || replicated != (volume.Class == cluster.ClassReplicated)):
		t.fail(at, "class %s contradicts replicas: remove one", volume.Class)
	case sharing && (kind != plainVolume && kind != shareVolume || volume.Replication != nil || volume.Class == cluster.ClassLocal):
		t.fail(at, "access and failover apply only to a shared volume: remove them")
	}
}

func setStorageKey(v *Volume, key, text string) error {
	switch key {
	case "class":
		if v.Class = text; !cluster.IsName(text, "-_") {
			return errors.New("expected the name of a storage class, as in `cluster storage class list`")
		}
	case "access":
		v.Access = text
		if (&cluster.Volume{Name: key, RequestedCapabilities: []cluster.VolumeCapability{{AccessMode: text}}}).Validate() != nil {
			return errors.New("expected an access mode, such as multi-node-multi-writer, single-node-multi-writer or single-node-writer")
		}
	default:
		if v.Failover = cluster.VolumeFailover(text); text == "" || v.Failover.Validate() != nil {
			return errors.New("expected fenced or lease")
		}
	}
	return nil
}

// scalar returns the text of a single value, and otherwise "".
func scalar(value any) string {
	if values, ok := scalars(value); ok && len(values) == 1 {
		return values[0]
	}
	return ""
}

func setReplicationKey(r *project.Replication, key string, value any) error {
	switch text := scalar(value); key {
	case "replicas":
		if r.Replicas, _ = strconv.Atoi(text); r.Replicas != 1 && r.Replicas != 2 {
			return errors.New("expected 2 for a replicated volume, or 1 for a local one")
		}
	case "size":
		size, ok := bytesize.Parse(text)
		if r.Size = size; !ok || size < 64<<20 {
			return errors.New("expected a size of at least 64MiB, such as 20GB")
		}
	case "cross_datacenter":
		on, err := strconv.ParseBool(text)
		if r.CrossDatacenter = &on; err != nil {
			return errors.New("expected true or false")
		}
	case "rebuild_after":
		var d types.Duration
		if d.DecodeMapstructure(text) != nil || d <= 0 {
			return errors.New("expected a duration, such as 30m or 12h")
		}
		r.RebuildAfter = time.Duration(d)
	case "devices":
		if r.Devices = deviceMap(value); len(r.Devices) < 2 {
			return errors.New("expected a device for each of at least two nodes, as in { db1: /dev/sdb, db2: /dev/sdb }")
		}
	default:
		return errors.New("unknown key: the keys are class, access, failover, replicas, size, devices, cross_datacenter, rebuild_after and backup")
	}
	return nil
}

// deviceMap returns nil unless the value maps names to text.
func deviceMap(value any) map[string]string {
	settings, _ := value.(map[string]any)
	devices := map[string]string{}
	for node, path := range settings {
		if devices[node], _ = path.(string); devices[node] == "" {
			return nil
		}
	}
	return devices
}
