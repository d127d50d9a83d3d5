package cluster

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// VolumeAwaitsRestore ends the error with which a node refuses to open a volume whose restore is
// unfinished.
const VolumeAwaitsRestore = "a backup must be restored into it, and no restore is running"

// explainVolumes adds recovery steps to a cause that comes from a lost or unrestored volume. slots
// are those of the cause's group.
func (di *DiagnosisInput) explainVolumes(c *Cause, slots []*allocSlot) {
	g := di.Job.Group(c.TaskGroup)
	if g == nil {
		return
	}
	switch {
	case c.awaitsRestore:
		di.explainUnfinishedRestore(c)
	case c.Code == CauseNodeLost, c.Code == CauseDiskFailed, c.Code == CauseWaitsForNode, c.Code == CauseVolumeMissing, c.Code == CauseNoNode:
		lost := di.lostVolumes(g, slots)
		di.explainLostVolumes(c, lost)
		if !di.explainUnreplaced(c, slots) && len(lost) == 0 && len(g.Volumes) > 1 {
			di.explainSplitVolumes(c, g, slots)
		}
	}
}

// explainLostVolumes replaces the cause's remedies with a restore command for each volume.
func (di *DiagnosisInput) explainLostVolumes(c *Cause, lost []*Volume) {
	if len(lost) == 0 {
		return
	}
	c.Details, c.Remedies = nil, nil
	for _, v := range lost {
		where := "node " + v.Holder().Short() + ", which was removed from the cluster"
		if n := di.node(v.Holder()); n != nil {
			where = "node " + n.Name + ", which is " + n.Status
			check := Remedy{"cluster node status " + ShellWord(n.Name), "shows since when; the node may only be partitioned, and no data is lost if it returns"}
			if !slices.Contains(c.Remedies, check) {
				c.Remedies = append(c.Remedies, check)
			}
		}
		c.Details = append(c.Details, fmt.Sprintf("volume %q is unavailable: its data is on %s", v.Name, where))
		restore := Remedy{Command: di.restoreCommand(v, "-lost")}
		if b := v.Backup; b != nil && b.At > 0 {
			age := backupAge(di.Now.Sub(time.Unix(0, b.At)))
			restore.Text = fmt.Sprintf("restores the volume on another node, after confirmation; the backup is %s old, and all later writes are lost", age)
			c.Details = append(c.Details, di.locateBackup(v, fmt.Sprintf("its newest backup is %s old: %s", age, b.Place), &restore)...)
			restore.Text += di.identityAdvice(v)
		} else {
			c.Details = append(c.Details, "no backup of it is recorded")
			restore.Text = "restores the volume on another node from a backup file of your own, after confirmation; all later writes are lost"
		}
		c.Remedies = append(c.Remedies, restore)
	}
}

// backupAge rounds an age to seconds or minutes.
func backupAge(age time.Duration) string {
	if age < time.Minute {
		return max(age, 0).Truncate(time.Second).String()
	}
	return strings.TrimSuffix(age.Truncate(time.Minute).String(), "0s")
}

// explainUnfinishedRestore names the command that completes the restore that a task waits for.
func (di *DiagnosisInput) explainUnfinishedRestore(c *Cause) {
	for _, v := range di.Volumes {
		if v.NodeID == c.NodeID && strings.Contains(c.Text, fmt.Sprintf("volume %q", v.Name)) {
			c.Remedies = []Remedy{{di.restoreCommand(v), "runs the restore again; the job need not be stopped, and starts when it is done" + di.identityAdvice(v)}}
		}
	}
}

// restoreCommand restores the volume's newest backup, or the placeholder BACKUP if none is recorded.
func (di *DiagnosisInput) restoreCommand(v *Volume, flags ...string) string {
	backup := "BACKUP"
	if v.Backup != nil && v.Backup.At > 0 {
		backup = v.Backup.Place
	}
	if v.Backup.Encrypted() {
		flags = append(flags, "-identity", "KEYFILE")
	}
	return di.volumeCommand("restore", v, flags, backup)
}

// identityAdvice returns the explanation to append to the text of restoreCommand, or "".
func (di *DiagnosisInput) identityAdvice(v *Volume) string {
	if !v.Backup.Encrypted() {
		return ""
	}
	return "; " + IdentityAdvice(di.BackupHosts[v.ID].Recipients)
}

// IdentityAdvice explains the placeholder KEYFILE in the command that restores an encrypted backup.
// recipients is empty if they are not known.
func IdentityAdvice(recipients []string) string {
	whose := strings.Join(recipients, " or ")
	if whose == "" {
		whose = "one of its recipients"
	}
	return "the backup is encrypted, and KEYFILE must have the age identity (private key) of " + whose
}

// Encrypted reports whether the newest backup is encrypted with age. b may be nil.
func (b *VolumeBackup) Encrypted() bool { return b != nil && strings.HasSuffix(b.Place, ".age") }

// volumeCommand returns a command line for the volume, using its ID if the name is ambiguous.
func (di *DiagnosisInput) volumeCommand(verb string, v *Volume, flags []string, args ...string) string {
	if v.Namespace != DefaultNamespace {
		flags = append(flags, "-namespace="+v.Namespace)
	}
	name := v.Name
	if slices.ContainsFunc(di.Volumes, func(other *Volume) bool { return other.Name == v.Name && other.ID != v.ID }) {
		name = v.ID.Short()
	}
	return commandLine(slices.Concat([]string{"cluster", "volume", verb}, flags, []string{name}, args)...)
}

// lostVolumes returns the lost volumes that the group's missing allocations need.
func (di *DiagnosisInput) lostVolumes(g *TaskGroup, slots []*allocSlot) (lost []*Volume) {
	all := slices.DeleteFunc(slices.Clone(di.Volumes), func(v *Volume) bool { return !v.Lost(di.node(v.Holder())) })
	for _, key := range slices.Sorted(maps.Keys(g.Volumes)) {
		for _, v := range all {
			needed := slices.ContainsFunc(slots, func(w *allocSlot) bool {
				return w.up == nil && g.Volumes[key].SourceFor(w.index) == v.Name && di.dependsOn(g, w.index, v)
			})
			if needed && !slices.Contains(lost, v) {
				lost = append(lost, v)
			}
		}
	}
	return lost
}

// dependsOn reports whether the allocation of that index has no alternative to the volume: it
// has a claim on it, or no live node has another volume of the name.
func (di *DiagnosisInput) dependsOn(g *TaskGroup, index int, v *Volume) bool {
	for _, claim := range di.Claims {
		if claim.TaskGroupName == g.Name && int(claim.Index) == index && claim.VolumeName == v.Name {
			return claim.VolumeID == v.ID
		}
	}
	created := slices.ContainsFunc(di.Volumes, func(other *Volume) bool {
		return other.ID != v.ID && other.Name == v.Name && other.State == VolumeReady && !other.Lost(di.node(other.Holder()))
	})
	return !created && !slices.ContainsFunc(di.Nodes, func(n *Node) bool {
		_, configured := n.HostVolume(v.Name)
		return configured && n.Alive()
	})
}
