// This file validates the driver configuration of tasks when a job is submitted.

package agent

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/jail"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/driver/wait"
	"github.com/cluster/cluster/internal/build/buildjob"
	"github.com/cluster/cluster/server/web"
)

// configChecks validate a task's `config` block, by driver name. Only a driver knows its options,
// and without these checks an error would appear only when the task starts on a node.
var configChecks = map[string]func(*cluster.TaskGroup, *cluster.Task) []driver.ConfigError{"raw_exec": rawexec.CheckTask, "docker": docker.CheckTask, "wait": wait.CheckTask, buildjob.Driver: checkBuildTask,
	"podman": docker.CheckTask, "containerd-driver": docker.CheckTask, jail.Exec: jail.CheckTask, jail.Exec2: jail.CheckTask, jail.Java: jail.CheckTask, jail.Qemu: jail.CheckTask}

func checkBuildTask(_ *cluster.TaskGroup, t *cluster.Task) []driver.ConfigError {
	return driver.CheckConfig(t.Config, new(buildjob.TaskConfig))
}

// CheckTasks validates the `config` blocks of a job's tasks with the built-in drivers and the given
// custom drivers.
func CheckTasks(job *cluster.Job, others []driver.Plugin) web.TaskProblems {
	var problems web.TaskProblems
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for k := range g.Tasks {
			t := &g.Tasks[k]
			check := configChecks[t.Driver]
			if i := slices.IndexFunc(others, func(p driver.Plugin) bool { return p.Name == t.Driver }); i >= 0 {
				check = others[i].CheckTask
			}
			if check == nil {
				continue
			}
			config := cluster.Path("").Label("group", g.Name).Label("task", t.Name).Field("config")
			for _, fault := range check(g, t) {
				problem := cluster.Problem{Path: config, Text: fault.Text}
				if fault.Option != "" {
					problem.Path = config.Field(fault.Option)
				}
				if fault.Weight != driver.SeverityWarning {
					problem.Text += "; driver " + t.Driver + " would not start the task"
				}
				switch fault.Weight {
				case driver.SeverityError:
					problems.Wrong = append(problems.Wrong, problem)
				case driver.SeverityUnsupported:
					problems.Later = append(problems.Later, problem)
				case driver.SeverityWarning:
					problems.Odd = append(problems.Odd, problem)
				}
			}
		}
	}
	return problems
}
