// This file implements `cluster operator scheduler`.

package operatorcmd

import (
	"errors"
	"strconv"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/server/api"
)

var errSchedulerChanged = errors.New("update scheduler configuration: it was modified after that index: see `cluster operator scheduler get-config`")

func schedulerGetConfig(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "get-config", Short: "show the scheduler configuration", Example: "cluster operator scheduler get-config", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.SchedulerRead.Path, api.Query{})
			}
			settings, err := client.SchedulerSettings(c.Ctx())
			if err != nil {
				return err
			}
			c.Out.Pairs([]cli.Pair{{Key: "Scheduler Algorithm", Value: settings.SchedulerAlgorithm}, {Key: "Memory Oversubscription", Value: strconv.FormatBool(settings.MemoryOversubscriptionEnabled)},
				{Key: "Pause Eval Broker", Value: strconv.FormatBool(settings.PauseEvalBroker)},
				{Key: "Preemption System Scheduler", Value: strconv.FormatBool(settings.PreemptionConfig.SystemSchedulerEnabled)},
				{Key: "Preemption Service Scheduler", Value: strconv.FormatBool(settings.PreemptionConfig.ServiceSchedulerEnabled)},
				{Key: "Preemption Batch Scheduler", Value: strconv.FormatBool(settings.PreemptionConfig.BatchSchedulerEnabled)},
				{Key: "Preemption SysBatch Scheduler", Value: strconv.FormatBool(settings.PreemptionConfig.SysBatchSchedulerEnabled)},
				{Key: "Modify Index", Value: strconv.FormatUint(settings.ModifyIndex, 10)}})
			return nil
		},
	})
}

func schedulerSetConfig(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "set-config", Short: "update the scheduler configuration",
		Long: "Settings that you omit are unchanged. Changes apply only to new placements. A node pool can\n" +
			"override the algorithm and memory oversubscription with a scheduler_config block.\n\n" +
			"With preemption, a job that finds no capacity evicts allocations of jobs whose priority is at\n" +
			"least 10 lower, in any namespace.",
		Example: "cluster operator scheduler set-config -memory-oversubscription=true\ncluster operator scheduler set-config -scheduler-algorithm spread\n" +
			"cluster operator scheduler set-config -preempt-service-scheduler=true",
		Flags: []cli.Flag{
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
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			settings, err := client.SchedulerSettings(c.Ctx())
			if err != nil {
				return err
			}
			check := settings.ModifyIndex
			cli.ApplyFlag(c, "check-index", &check, c.Uint64("check-index"))
			cli.ApplyFlag(c, "scheduler-algorithm", &settings.SchedulerAlgorithm, c.String("scheduler-algorithm"))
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
			updated, err := client.PutSchedulerSettings(c.Ctx(), settings, &check)
			if err != nil {
				return err
			}
			if !updated {
				return errSchedulerChanged
			}
			c.Out.Line("Scheduler configuration updated!")
			return nil
		},
	})
}
