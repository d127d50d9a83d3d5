// This file explains why a job was not registered or placed.

package display

import (
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/server/api"
)

// BlockedEvaluation returns the evaluation that waits for capacity, or nil.
func BlockedEvaluation(evals []*cluster.Evaluation) *cluster.Evaluation {
	for _, e := range evals {
		if e.Status == cluster.EvalBlocked {
			return e
		}
	}
	return nil
}

// GroupsWithoutNodes returns the groups of a system or sysbatch job that no node can run.
func GroupsWithoutNodes(job *cluster.Job, updates map[string]cluster.DesiredUpdates) (groups []string) {
	for i := range job.TaskGroups {
		if g := &job.TaskGroups[i]; job.IsSystem() && !job.Stop && g.Count > 0 && updates[g.Name] == (cluster.DesiredUpdates{}) {
			groups = append(groups, g.Name)
		}
	}
	return groups
}

// ExplainIndexMismatch adds to a modify index conflict the command that shows the current job.
func ExplainIndexMismatch(err error, command string) error {
	if cluster.ReasonOf(err) == cluster.ErrorJobModified {
		return fmt.Errorf("%w; run `%s` to compare with the current job", err, command)
	}
	return err
}

// WarnIfBrokerPaused explains why an evaluation will stay pending, if the caller may read the
// scheduler configuration.
func WarnIfBrokerPaused(c *cli.Context, client *api.Client) {
	if settings, err := client.SchedulerSettings(c.Ctx()); err == nil && settings.PauseEvalBroker {
		c.Out.Warn("the evaluation is not scheduled: " + cluster.BrokerPausedAdvice)
	}
}
