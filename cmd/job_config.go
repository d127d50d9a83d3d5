package cmd

import (
	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cluster"
)

// checkDriverConfigs are warnings about the options of drivers. Whether a job is refused for them is the servers' to say, who know of which versions the nodes are.
func (app *application) checkDriverConfigs(job *cluster.Job) cluster.Problems {
	return agent.CheckTasks(job, app.build.Drivers).All()
}
