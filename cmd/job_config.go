package cmd

import (
	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cluster"
)

// checkDriverConfigs returns warnings about the tasks' driver options. Only the servers decide
// whether to reject the job, because they know the nodes' versions.
func (app *application) checkDriverConfigs(job *cluster.Job) cluster.Problems {
	return agent.CheckTasks(job, app.build.Drivers).All()
}
