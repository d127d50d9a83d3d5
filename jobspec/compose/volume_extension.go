// This file reads the x-cluster extension of a top-level volume, and its replication keys.

package compose

import (
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/bytesize"
	"github.com/cluster/cluster/internal/project"
)

// volumeExtension returns the settings of a top-level volume. Each is nil if the files do not set it.
func (t *translator) volumeExtension(name string) (backup *cluster.BackupPolicy, replication *project.Replication) {
	v, at := t.Project.Volumes[name], []string{"volumes", name, extensionKey}
	value, set := v.Extensions[extensionKey]
	settings, isMapping := value.(map[string]any)
	if set && !isMapping {
		t.fail(at, "expected a mapping, such as { replicas: 2, size: 20GB } or { backup: { destination: offsite } }")
	}
	if policy, set := settings["backup"]; set {
		backup = t.backupPolicy(v, append(slices.Clone(at), "backup"), policy)
	}
	keys := slices.DeleteFunc(sortedKeys(settings), func(key string) bool { return key == "backup" })
	if len(keys) == 0 {
		return backup, nil
	}
	replication = new(project.Replication)
	for _, key := range keys {
		if err := setReplicationKey(replication, key, settings[key]); err != nil {
			t.fail(append(slices.Clone(at), key), "%v", err)
			return backup, nil
		}
	}
	switch {
	case bool(v.External):
		t.fail(at, "the project does not manage an external volume: replicate it with `cluster volume create -replicas 2`")
	case hasDriver(v):
		t.fail(at, "a volume with a driver or driver_opts cannot be replicated: remove those, or replicas")
	case replication.Replicas == 0:
		t.fail(at, "%s applies only to a replicated volume: add replicas: 2, or remove it", keys[0])
	case replication.Replicas == 2 && replication.Size == 0:
		t.fail(at, "a replicated volume has a fixed size: add one, as in { replicas: 2, size: 20GB }")
	case replication.Replicas == 1: // the other keys may stay, so that a variable can set replicas
		*replication = project.Replication{ReplicationSpec: cluster.ReplicationSpec{Replicas: 1}}
	}
	return backup, replication
}

// hasDriver reports whether Docker Engine provides the volume.
func hasDriver(v types.VolumeConfig) bool {
	return v.Driver != "" && v.Driver != "local" || len(v.DriverOpts) > 0
}

func setReplicationKey(r *project.Replication, key string, value any) error {
	text := ""
	if values, ok := scalars(value); ok && len(values) == 1 {
		text = values[0]
	}
	switch key {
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
		return errors.New("unknown key: the keys are replicas, size, devices, cross_datacenter, rebuild_after and backup")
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
