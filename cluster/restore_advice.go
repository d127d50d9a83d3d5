// This file words the restore of a lost volume, for problems, diagnoses, the CLI and the web UI.

package cluster

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// RestoreAdvice says how to restore a volume from its newest backup.
type RestoreAdvice struct {
	Cause   string   `json:",omitempty"` // see Volume.LostReason
	Details []string // the backup's age and location, and warnings
	Remedy
	// Stored is set if the cluster reads the backup itself, so that the caller needs no access to it.
	Stored bool
}

// AdviseRestore returns the restore for a volume that is lost, or whose restore was interrupted. It
// uses only the input's time, nodes, volumes, BackupHosts and StoredBackups.
func (di *DiagnosisInput) AdviseRestore(v *Volume) RestoreAdvice {
	a := RestoreAdvice{Cause: v.LostReason(di.node(v.Holder())), Stored: di.StoredBackups[v.ID]}
	b, host := cmp.Or(v.Backup, &VolumeBackup{}), di.BackupHosts[v.ID]
	if newest := v.History().Newest; a.Stored && newest != nil {
		b, host = newest, *cmp.Or(newest.Host, &BackupHost{})
	}
	a.Command = di.restoreCommand(v, b, a)
	where := "on another node"
	if holder := di.node(v.Holder()); holder != nil && holder.Alive() { // the replacement can be on that node
		where = "on a working disk"
	}
	switch {
	case a.Cause == "":
		a.Text = "runs the restore again; the job need not be stopped, and starts when it is done"
	case b.At > 0:
		a.Text = fmt.Sprintf("restores the volume %s, after confirmation; "+
			"the backup is %s old, and all later writes are lost", where, di.backupAge(b))
		di.locateBackup(&a, b, host)
	case a.Stored:
		a.Details = []string{"no backup of it is recorded, but a backup destination may have one"}
		a.Text = "finds the newest backup, and restores it " + where + " after confirmation; all later writes are lost"
	default:
		a.Details = []string{"no backup of it is recorded"}
		a.Text = "restores the volume " + where + " from a backup file of your own, after confirmation; " +
			"all later writes are lost"
	}
	if v.Backup != nil && v.Backup.At > b.At {
		a.Details = append(a.Details, fmt.Sprintf("a manual backup is only %s old: to restore that one, "+
			"omit -stored and add its location, %s", di.backupAge(v.Backup), v.Backup.Place))
	}
	if v.Share != nil && a.Cause != "" {
		a.Details = append(a.Details, "a restore is refused while another node reaches the share: in that case, drain node "+
			di.node(v.Holder()).Name+", and reboot it if it keeps its claim")
	}
	if b.Encrypted() {
		a.Text += "; the backup is encrypted, and the command asks for " + identityOf(host.Recipients)
	}
	return a
}

// restoreCommand has the placeholder BACKUP if only the user can know of a backup.
func (di *DiagnosisInput) restoreCommand(v *Volume, b *VolumeBackup, a RestoreAdvice) string {
	var flags []string
	if a.Cause != "" {
		flags = []string{"-lost"}
	}
	if a.Stored {
		return di.volumeCommand("restore", v, append(flags, "-stored"))
	}
	return di.volumeCommand("restore", v, flags, cmp.Or(b.Place, "BACKUP"))
}

// backupAge returns the backup's age in seconds or minutes.
func (di *DiagnosisInput) backupAge(b *VolumeBackup) string {
	age := di.Now.Sub(time.Unix(0, b.At))
	if age < time.Minute {
		return max(age, 0).Truncate(time.Second).String()
	}
	return strings.TrimSuffix(age.Truncate(time.Minute).String(), "0s")
}

// locateBackup adds where the backup is, and what the user needs to read it.
func (di *DiagnosisInput) locateBackup(a *RestoreAdvice, b *VolumeBackup, on BackupHost) {
	a.Details = []string{fmt.Sprintf("its newest backup is %s old: %s", di.backupAge(b), b.Place)}
	hint := ""
	switch host, lost := di.backupHost(on); {
	case strings.HasPrefix(b.Place, "s3://"):
		hint = "; no running node has the bucket's settings, so set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and, " +
			"except for Amazon, AWS_ENDPOINT_URL"
	case host == "":
	case lost:
		hint = "; replace the path if the backup is elsewhere now"
		a.Details = []string{a.Details[0] + " on " + host,
			"warning: " + host + " is lost, and the backup with it unless that path is shared storage or the file was copied"}
	default:
		hint = "; run it on " + host + ", or copy the backup from there"
		a.Details[0] += " on " + host
	}
	if !a.Stored {
		a.Text += hint
	}
}

func identityOf(recipients []string) string {
	return "the age identity (private key) of " + cmp.Or(strings.Join(recipients, " or "), "one of its recipients")
}

// IdentityAdvice explains the placeholder KEYFILE in a command that restores an encrypted backup.
// recipients is empty if they are not known.
func IdentityAdvice(recipients []string) string {
	return "the backup is encrypted, and KEYFILE must have " + identityOf(recipients)
}
