// This file implements `cluster operator scheduler`.

package cmd

import (
	"errors"
	"strconv"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

var errSchedulerChanged = errors.New("update scheduler configuration: it was modified after that index: see `cluster operator scheduler get-config`")

// warnIfBrokerPaused explains why an evaluation will stay pending, if the caller may read the
// scheduler configuration.
func (c *cmdContext) warnIfBrokerPaused(client *api.Client) {
	if settings, err := client.SchedulerSettings(c.ctx()); err == nil && settings.PauseEvalBroker {
		c.out.Warn("the evaluation is not scheduled: " + cluster.BrokerPausedAdvice)
	}
}

func (app *application) schedulerGetConfig() *cli.Command {
	return app.newCommand(commandSpec{
		name: "get-config", short: "show the scheduler configuration", example: "cluster operator scheduler get-config", flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			if c.wantsStructured() {
				return c.printAPIObject(client, api.SchedulerRead.Path, api.Query{})
			}
			settings, err := client.SchedulerSettings(c.ctx())
			if err != nil {
				return err
			}
			c.out.pairs([]pair{{"Scheduler Algorithm", settings.SchedulerAlgorithm}, {"Memory Oversubscription", strconv.FormatBool(settings.MemoryOversubscriptionEnabled)},
				{"Pause Eval Broker", strconv.FormatBool(settings.PauseEvalBroker)},
				{"Preemption System Scheduler", strconv.FormatBool(settings.PreemptionConfig.SystemSchedulerEnabled)},
				{"Preemption Service Scheduler", strconv.FormatBool(settings.PreemptionConfig.ServiceSchedulerEnabled)},
				{"Preemption Batch Scheduler", strconv.FormatBool(settings.PreemptionConfig.BatchSchedulerEnabled)},
				{"Preemption SysBatch Scheduler", strconv.FormatBool(settings.PreemptionConfig.SysBatchSchedulerEnabled)},
				{"Modify Index", strconv.FormatUint(settings.ModifyIndex, 10)}})
			return nil
		},
	})
}

func (app *application) schedulerSetConfig() *cli.Command {
	return app.newCommand(commandSpec{
		name: "set-config", short: "update the scheduler configuration",
		long: "Settings that you omit are unchanged. Changes apply only to new placements. A node pool can\n" +
			"override the algorithm and memory oversubscription with a scheduler_config block.\n\n" +
			"With preemption, a job that finds no capacity evicts allocations of jobs whose priority is at\n" +
			"least 10 lower, in any namespace.",
		example: "cluster operator scheduler set-config -memory-oversubscription=true\ncluster operator scheduler set-config -scheduler-algorithm spread\n" +
			"cluster operator scheduler set-config -preempt-service-scheduler=true",
		flags: []cli.Flag{
			&cli.StringFlag{Name: "scheduler-algorithm", Usage: "algorithm `NAME`: binpack (fullest node first) or spread (emptiest node first)"},
			&cli.BoolFlag{Name: "memory-oversubscription", Usage: "allow tasks to use more memory than they reserve, up to memory_max"},
			&cli.BoolFlag{Name: "pause-eval-broker", Usage: "stop scheduling: no allocation is placed or replaced until this is false again"},
			&cli.BoolFlag{Name: "preempt-service-scheduler", Usage: "allow service jobs to evict allocations of lower priority"},
			&cli.BoolFlag{Name: "preempt-batch-scheduler", Usage: "allow batch jobs to evict allocations of lower priority"},
			&cli.BoolFlag{Name: "preempt-system-scheduler", Usage: "allow system jobs to evict allocations of lower priority"},
			&cli.BoolFlag{Name: "preempt-sysbatch-scheduler", Usage: "allow sysbatch jobs to evict allocations of lower priority"},
			&cli.Uint64Flag{Name: "check-index", Usage: "update only if the configuration's modify index is `INDEX`"},
			&cli.BoolFlag{Name: "reject-job-registration", Hidden: true},
			&cli.IntFlag{Name: "node-limit-for-feasibility-checks", Hidden: true},
		},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			settings, err := client.SchedulerSettings(c.ctx())
			if err != nil {
				return err
			}
			check := settings.ModifyIndex
			if c.IsSet("check-index") {
				check = c.Uint64("check-index")
			}
			if c.IsSet("scheduler-algorithm") {
				settings.SchedulerAlgorithm = c.String("scheduler-algorithm")
			}
			preempt := &settings.PreemptionConfig
			for flag, to := range map[string]*bool{
				"memory-oversubscription": &settings.MemoryOversubscriptionEnabled, "reject-job-registration": &settings.RejectJobRegistration,
				"pause-eval-broker": &settings.PauseEvalBroker, "preempt-system-scheduler": &preempt.SystemSchedulerEnabled,
				"preempt-sysbatch-scheduler": &preempt.SysBatchSchedulerEnabled, "preempt-batch-scheduler": &preempt.BatchSchedulerEnabled,
				"preempt-service-scheduler": &preempt.ServiceSchedulerEnabled,
			} {
				if c.IsSet(flag) {
					*to = c.Bool(flag)
				}
			}
			settings.NodeLimitForFeasibilityChecks = c.Int("node-limit-for-feasibility-checks")
			updated, err := client.PutSchedulerSettings(c.ctx(), settings, &check)
			if err != nil {
				return err
			}
			if !updated {
				return errSchedulerChanged
			}
			c.out.Line("Scheduler configuration updated!")
			return nil
		},
	})
}
