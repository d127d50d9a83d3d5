// This file plans and sets the backup policies of a project's volumes.

package deploy

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// planBackups changes the policies that differ from the files. It removes only a policy that the
// project has set, so the record lists a volume from before that is set until after it is removed.
func (p *planner) planBackups(ctx context.Context) error {
	settings := sync.OnceValues(func() (api.BackupSettings, error) { return p.client.BackupSettings(ctx, p.query()) })
	for i := range p.plan.Volumes {
		step := &p.plan.Volumes[i]
		have, want := p.volumes[step.Name].BackupPolicy, p.bundle.Volumes[step.Name].Backup
		if want == nil {
			if slices.Contains(p.plan.Record.BackupPolicies, step.Name) {
				step.Backup = &project.BackupChange{From: have}
			}
			continue
		}
		if p.plan.Record.BackupPolicies = lists.AppendUnique(p.plan.Record.BackupPolicies, step.Name); have.Equal(want) {
			continue
		}
		current, err := settings()
		if err == nil {
			err = current.CheckPolicy(*want)
		}
		if err != nil {
			return fmt.Errorf("plan backups of volume %q: %w", step.Name, err)
		}
		step.Backup = &project.BackupChange{From: have, To: want}
	}
	return nil
}

// setBackupPolicies runs after the volumes are filled, because a new policy starts with a backup.
func (a *applier) setBackupPolicies(ctx context.Context) error {
	for _, step := range a.plan.Volumes {
		if step.Backup == nil {
			continue
		}
		warnings, err := a.client.SetVolumePolicy(ctx, a.volumeIDs[step.Name], step.Backup.To)
		if err == nil && step.Backup.To == nil {
			a.record.ForgetBackupPolicy(step.Name)
			err = a.saveRecord(ctx)
		}
		if err != nil {
			return fmt.Errorf("set backup policy of volume %q: %w", step.Name, err)
		}
		for _, text := range warnings {
			a.warn(project.Problem{Text: text})
		}
	}
	return nil
}
