// This file reads the backup policy in a volume's x-cluster extension.

package compose

import (
	"slices"
	"time"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/backupspec"
)

// backupPolicy returns the policy of a top-level volume from the value of its key "backup".
func (t *translator) backupPolicy(v types.VolumeConfig, at []string, value any) *cluster.BackupPolicy {
	if value == false || value == "false" || value == "off" {
		return &cluster.BackupPolicy{Off: true}
	}
	settings, isMapping := value.(map[string]any)
	if !isMapping && value != true {
		t.fail(at, "expected a mapping, such as { destination: offsite, interval: 6h }, or false")
	}
	if kind := t.kindOf(v); kind != plainVolume && kind != shareVolume {
		t.fail(at, "a tmpfs, a bind mount or a volume of Docker Engine cannot be backed up: remove its driver and driver_opts, or the backup")
	}
	p := new(cluster.BackupPolicy)
	for _, key := range sortedKeys(settings) {
		if err := setBackupKey(p, key, settings[key]); err != nil {
			t.fail(append(slices.Clone(at), key), "%v", err)
		}
	}
	if err := p.Validate(); err != nil {
		t.fail(at, "%v", err)
	}
	return p
}

func setBackupKey(p *cluster.BackupPolicy, key string, value any) error {
	values, ok := scalars(value)
	if !ok {
		values = nil
	} else if values == nil {
		values = []string{}
	}
	return backupspec.Set(p, key, values, func(text string) (time.Duration, error) {
		var d types.Duration
		err := d.DecodeMapstructure(text)
		return time.Duration(d), err
	})
}
