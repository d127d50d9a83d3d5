// This file backs up the volumes of a task group in one pause, so that a database's data and log match.

package autobackup

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// sameSchedule reports whether two volumes are due at the same times once they were backed up together.
func sameSchedule(a, b cluster.BackupPolicy) bool {
	return !a.Off && !b.Off && a.DescribeSchedule() == b.DescribeSchedule()
}

// withGroup calls write to back up v. Meanwhile it backs up the other volumes of v's allocations that have
// the same schedule. Dumps need no pause, and are made alone. The warning names those that have failed.
//
// A volume whose last backup has failed is backed up alone. Its retries would otherwise fill the others'
// retention with new backups.
func (o *Operations) withGroup(v cluster.Volume, plan volumePlan, at time.Time, scheduled bool,
	write func(*work.PauseTicket) error) (warning string, err error) {
	var others []cluster.Volume
	env, _ := o.environment() // nil while the agent stops
	if env != nil && !plan.dump && !o.isFailing(v.ID) {
		others = env.node.VolumesUsedWith(v)
	}
	tickets, started := work.SharePause(len(others)+1), make([]*operation, len(others))
	for i, other := range others {
		own := planFor(env.schedule, env.assignments.cached(), other).forBackup(env.node, other)
		if sameSchedule(plan.policy, own.policy) && !own.dump && !o.isFailing(other.ID) {
			// This fails if the volume is busy. Its own schedule covers it then.
			started[i], _ = o.start(other, api.VolumeOperation{Backup: own.backupName(other, at), Started: at}, func(op *operation) (string, error) {
				defer tickets[i].Leave()
				if scheduled {
					op.scheduled = at
				}
				err := env.backUp(other, own, at, tickets[i], op)
				o.noteResult(other.ID, err, false)
				return "", err
			})
		}
		if started[i] == nil {
			tickets[i].Leave()
		}
	}
	err = write(tickets[len(others)])
	tickets[len(others)].Leave()
	var failures []string
	othersWritten := false
	for i, op := range started {
		if op == nil {
			continue
		}
		<-op.done
		othersWritten = othersWritten || op.err == nil
		if op.err != nil {
			failures = append(failures, fmt.Sprintf("volume %q of the same task group was not backed up: %v", others[i].Name, op.err))
		}
	}
	o.noteResult(v.ID, err, othersWritten)
	return strings.Join(failures, "; "), err
}

func (o *Operations) isFailing(id cluster.ID) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.failing[id]
}

// noteResult records the result of a backup. Waiting for a starting task is not a failure if the whole group
// has to wait.
func (o *Operations) noteResult(id cluster.ID, err error, othersWritten bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if err == nil {
		delete(o.failing, id)
	} else if othersWritten || !errors.Is(err, work.ErrTaskStarting) {
		o.failing[id] = true
	}
}
