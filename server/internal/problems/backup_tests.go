// This file finds failed test restores.

package problems

import (
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/resticspec"
	"github.com/cluster/cluster/server/api"
)

func (f *finder) findFailedBackupTest(v *cluster.Volume) {
	tests := v.History().Tests
	if tests.Failed == nil {
		return
	}
	p, before := volumeProblem(api.ProblemBackupTestFailed, v), "no test has passed"
	if tests.Passed != nil {
		before = "a test last passed on " + formatTime(fromNanos(tests.Passed.At))
		if tests.Passed.At > tests.Failed.At {
			before += ", but it used an older backup or restored nothing"
		}
	}
	p.Title, p.Detail = "The test restore of volume "+qualified(v.Namespace, v.Name)+" failed", tests.Failed.Error+"; "+before
	repair := "If the backup is damaged, make a new one"
	if strings.HasSuffix(tests.Failed.Backup, resticspec.BackupSuffix) {
		repair = "If the backup is damaged, new ones share its data, so repair the repository with restic first: restic check --read-data shows how"
	}
	p.Remedy = repair + ". If the service cannot run alone or the node lacks the space, test with -sample. " +
		"The problem ends when a test passes, and a failed one shows the service's output"
	p.Command = command("backup test", v.Namespace, v.ID.Short())
	f.add(v.ID.String(), p)
}
