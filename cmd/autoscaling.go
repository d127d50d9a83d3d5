// This file implements `cluster operator autoscaling`.

package cmd

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) autoscalingOn() *cli.Command {
	return app.newCommand(commandSpec{
		name: "on", short: "enable autoscaling",
		long: "Groups whose scaling block has a policy with checks are then scaled according to their metrics,\n" +
			"between min and max. With -dry-run, decisions are only recorded; `cluster job scaling-events`\n" +
			"lists them.",
		example: "cluster operator autoscaling on -dry-run\ncluster operator autoscaling on",
		flags:   []cli.Flag{&cli.BoolFlag{Name: "dry-run", Usage: "record scaling decisions as events without applying them"}},
		run: func(c *cmdContext) error {
			return c.updateAutoscaling(func(config *cluster.AutoscalingConfig) string {
				config.Enabled, config.DryRun = true, c.Bool("dry-run")
				if config.DryRun {
					return "Autoscaling is on as a dry run: `cluster job scaling-events ID` lists what it would do"
				}
				return "Autoscaling is on: `cluster operator autoscaling status` shows the groups and their metrics"
			})
		},
	})
}

func (app *application) autoscalingOff() *cli.Command {
	return app.newCommand(commandSpec{
		name: "off", short: "disable autoscaling", long: "All groups keep their current counts.", example: "cluster operator autoscaling off",
		run: func(c *cmdContext) error {
			return c.updateAutoscaling(func(config *cluster.AutoscalingConfig) string {
				config.Enabled, config.DryRun = false, false
				return "Autoscaling is off: all groups keep their current counts"
			})
		},
	})
}

func (app *application) autoscalingSet() *cli.Command {
	return app.newCommand(commandSpec{
		name: "set", short: "configure the metric sources that autoscaling may query",
		long: "The leader runs the queries, and it may reach addresses that job submitters cannot. Checks can\n" +
			"therefore query only the URLs that an operator has allowed with -allow, and paths below them.",
		example: "cluster operator autoscaling set -prometheus http://10.0.0.5:9090\ncluster operator autoscaling set -allow http://queue.example:8080/stats",
		flags: []cli.Flag{
			&cli.StringFlag{Name: "prometheus", Usage: "Prometheus `URL` for checks with source = \"prometheus\"; an empty value removes it"},
			&cli.StringSliceFlag{Name: "allow", KeepSpace: true, Usage: "allow checks with source = \"url\" to query `URL` and paths below it (repeatable)"},
			&cli.StringSliceFlag{Name: "forbid", KeepSpace: true, Usage: "remove `URL` from the allowed list (repeatable)"}},
		run: func(c *cmdContext) error {
			if !c.IsSet("prometheus") && !c.IsSet("allow") && !c.IsSet("forbid") {
				return errors.New("configure autoscaling: specify -prometheus, -allow or -forbid with a URL")
			}
			return c.updateAutoscaling(func(config *cluster.AutoscalingConfig) string {
				if c.IsSet("prometheus") {
					config.Prometheus = c.String("prometheus")
				}
				config.URLs = slices.DeleteFunc(config.URLs, func(url string) bool { return slices.Contains(c.StringSlice("forbid"), url) })
				for _, url := range c.StringSlice("allow") {
					if !slices.Contains(config.URLs, url) {
						config.URLs = append(config.URLs, url)
					}
				}
				return "Allowed metric sources: " + formatMetricSources(*config)
			})
		},
	})
}

// formatMetricSources lists the external sources that autoscaling checks may query.
func formatMetricSources(config cluster.AutoscalingConfig) string {
	all := slices.Clone(config.URLs)
	if config.Prometheus != "" {
		all = append([]string{"Prometheus at " + config.Prometheus}, all...)
	}
	if len(all) == 0 {
		return "built-in metrics only"
	}
	return strings.Join(all, ", ")
}

// updateAutoscaling applies change to the configuration, saves it and prints the message that
// change returns.
func (c *cmdContext) updateAutoscaling(change func(*cluster.AutoscalingConfig) string) error {
	client, err := c.client()
	if err != nil {
		return err
	}
	config, err := client.Autoscaling(c.ctx())
	if err != nil {
		return err
	}
	done := change(&config)
	if err := client.PutAutoscaling(c.ctx(), config); err != nil {
		return err
	}
	c.out.Line("%s", done)
	return nil
}

func (app *application) autoscalingStatus() *cli.Command {
	return app.newCommand(commandSpec{
		name: "status", short: "show the autoscaling state and current metrics", example: "cluster operator autoscaling status",
		long:  "Lists the groups of all namespaces. -json prints the configuration.",
		flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			if c.wantsStructured() {
				return c.printAPIObject(client, api.AutoscalingRead.Path, api.Query{})
			}
			config, err := client.Autoscaling(c.ctx())
			if err != nil {
				return err
			}
			state := "off: enable it with `cluster operator autoscaling on`"
			if config.DryRun {
				state = "dry run"
			} else if config.Enabled {
				state = "on"
			}
			c.out.pairs([]pair{{"Autoscaling", state}, {"Metric Sources", formatMetricSources(config)}})
			if !config.Enabled {
				return nil
			}
			evaluations, err := client.AutoscalerStatuses(c.ctx(), api.Query{Namespace: cluster.AllNamespaces})
			if err != nil {
				return err
			}
			c.out.Line("")
			c.out.scalingEvaluations(evaluations)
			return nil
		},
	})
}

func (o *output) scalingEvaluations(evaluations []cluster.AutoscalerStatus) {
	if len(evaluations) == 0 {
		o.Line("No scaling policy of a running group has been evaluated yet.")
		return
	}
	rows := [][]string{{"Namespace", "Job ID", "Task Group", "Count", "Running", "Evaluated", "Metrics"}}
	for _, l := range evaluations {
		var metrics []string
		for _, name := range slices.Sorted(maps.Keys(l.Figures)) {
			metrics = append(metrics, fmt.Sprintf("%s %s", name, strconv.FormatFloat(l.Figures[name], 'g', 4, 64)))
		}
		if len(metrics) == 0 {
			metrics = []string{termfmt.None}
		}
		rows = append(rows, []string{l.Namespace, l.JobID, l.TaskGroup, strconv.Itoa(l.Count), strconv.Itoa(l.Running), o.Ago(l.Time), strings.Join(metrics, ", ")})
	}
	o.Table(rows)
	for _, l := range evaluations {
		if l.Trouble != "" {
			o.Line("\nJob %q, group %q: %s", l.JobID, l.TaskGroup, l.Trouble)
		}
	}
}
