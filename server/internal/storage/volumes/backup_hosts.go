// This file implements the record of which host holds a volume's backup, and of its recipients.

package volumes

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/state"
)

// maxRecipients limits the recorded age public keys of a backup.
const maxRecipients = 20

// isRecipient reports whether key has the form of an age public key.
func isRecipient(key string) bool {
	return len(key) == 62 && strings.HasPrefix(key, "age1") && strings.Trim(key, "abcdefghijklmnopqrstuvwxyz0123456789") == ""
}

// backupHostKey is the metadata key that holds the host of the volume's newest backup in a state without
// typed fields, or "" if there is no backup. The key omits the volume's ID, because the replacement of a
// lost volume inherits the backup.
func backupHostKey(v *cluster.Volume) string {
	if v.Backup == nil || v.Backup.At == 0 {
		return ""
	}
	return fmt.Sprintf("%s%s/%s/%d", metakey.BackupHostPrefix, v.Namespace, v.Name, v.Backup.At)
}

// BackupHosts are the known hosts of the volumes' newest backups, by volume ID.
func BackupHosts(sn *state.Snapshot, volumes []*cluster.Volume) map[cluster.ID]cluster.BackupHost {
	hosts := map[cluster.ID]cluster.BackupHost{}
	for _, v := range volumes {
		var host cluster.BackupHost
		if v.Backup != nil && v.Backup.Host != nil {
			hosts[v.ID] = *v.Backup.Host
		} else if json.Unmarshal(sn.Meta(backupHostKey(v)), &host) == nil {
			hosts[v.ID] = host
		}
	}
	return hosts
}

// RecordBackup stores the result of a backup and, for a new backup file, the machine that holds it.
func (m *Manager) RecordBackup(ctx context.Context, v *cluster.Volume, reported *cluster.VolumeBackup, host cluster.BackupHost) (Result, error) {
	if !reported.Encrypted() {
		host.Recipients = nil
	}
	if len(host.Recipients) > maxRecipients || slices.ContainsFunc(host.Recipients, func(key string) bool { return !isRecipient(key) }) {
		return Result{}, cluster.Errorf(cluster.CodeInvalid, "record backup of volume %q: "+
			"expected at most %d recipients, each an age public key", v.Name, maxRecipients)
	}
	byNode := !host.NodeID.IsZero()
	if backups.IsRemote(reported.Place) {
		host.NodeID, host.Hostname = cluster.ID{}, ""
	}
	next := *v
	next.Backup = mergeBackupStatus(v.Backup, reported)
	fields05 := byNode && m.checkFields05() == nil
	if fields05 && reported.Shrink != nil {
		next.Backup.Shrink = nil
		if reported.Shrink.At > next.Backup.ShrinkDismissed {
			next.Backup.Shrink = reported.Shrink
		}
	}
	core, ok := m.core.(interface{ StoresTypedFields() bool })
	typed := ok && core.StoresTypedFields()
	if typed && byNode && reported.At != 0 {
		written := &cluster.VolumeBackup{At: reported.At, Place: reported.Place, Bytes: reported.Bytes, Host: &host}
		if fields05 {
			written.Disk, written.Pause = reported.Disk, reported.Pause
		}
		next.BackupHistory = backups.HistoryAfterBackup(m.core.Snapshot(), v, written)
	}
	if reported.At == 0 || host.NodeID.IsZero() && host.Hostname == "" && len(host.Recipients) == 0 {
		return m.storeVolume(ctx, v, &next)
	}
	if typed {
		next.Backup.Host = &host
	}
	done, err := m.storeVolume(ctx, v, &next)
	if err != nil {
		return done, err
	}
	if err := m.updateBackupHostKeys(ctx, &next, host); err != nil {
		m.log.Warn("cannot record which host holds a volume backup; job why shows only its path", "volume", v.Name, "err", err)
	}
	return done, nil
}

// DismissShrink lets the backup that the shrink guard holds expire.
func (m *Manager) DismissShrink(ctx context.Context, v *cluster.Volume) (Result, error) {
	if v.Backup == nil || v.Backup.Shrink == nil {
		return Result{}, cluster.Errorf(cluster.CodeRejected, "dismiss the shrink of volume %q: none is reported, "+
			"so no backup is held", v.Name)
	}
	if err := m.checkFields05(); err != nil {
		return Result{}, fmt.Errorf("dismiss the shrink of volume %q: %w", v.Name, err)
	}
	next, status := *v, *v.Backup
	status.Shrink, status.ShrinkDismissed, next.Backup = nil, status.Shrink.At, &status
	return m.storeVolume(ctx, v, &next)
}

// checkFields05 fails while a server would drop the fields of a backup status that 0.5.0 added.
func (m *Manager) checkFields05() error {
	if gate, ok := m.core.(interface{ CheckSupported(state.Kind) error }); ok {
		return gate.CheckSupported(state.KindFields05)
	}
	return nil
}

// updateBackupHostKeys stores the host as metadata unless the volume has it. It deletes the keys of
// superseded backups and of deleted volumes.
func (m *Manager) updateBackupHostKeys(ctx context.Context, v *cluster.Volume, host cluster.BackupHost) error {
	if v.Backup.Host == nil {
		value, err := json.Marshal(host)
		if err != nil {
			return err
		}
		if _, err := m.core.Apply(ctx, &state.SetMeta{At: time.Now().UnixNano(), Key: backupHostKey(v), Value: value}); err != nil {
			return err
		}
	}
	sn, current := m.core.Snapshot(), map[string]bool{}
	for other := range sn.Volumes(cluster.AllNamespaces) {
		current[backupHostKey(other)] = true
	}
	for key := range sn.Metas(metakey.BackupHostPrefix) {
		if current[key] {
			continue
		}
		if _, err := m.core.Apply(ctx, &state.SetMeta{At: time.Now().UnixNano(), Key: key}); err != nil {
			return err
		}
	}
	return nil
}

// mergeBackupStatus returns the backup status after another attempt. A failure keeps the last
// successful backup.
func mergeBackupStatus(before, reported *cluster.VolumeBackup) *cluster.VolumeBackup {
	next := *reported
	next.Host, next.Shrink, next.ShrinkDismissed, next.Disk, next.Pause = nil, nil, 0, "", 0 // RecordBackup validates these
	if before != nil {
		next.Shrink, next.ShrinkDismissed = before.Shrink, before.ShrinkDismissed
	}
	if next.At == 0 && before != nil {
		next.At, next.Place, next.Bytes = before.At, before.Place, before.Bytes
	}
	if before != nil && next.At == before.At {
		next.Host = before.Host
	}
	return &next
}
