// This file implements `cluster operator autoscaling`.

package operatorcmd

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

func autoscalingOn(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "on", Short: "enable autoscaling",
		Long: "Groups whose scaling block has a policy with checks are then scaled according to their metrics,\n" +
			"between min and max. With -dry-run, decisions are only recorded; `cluster job scaling-events`\n" +
			"lists them.",
		Example: "cluster operator autoscaling on -dry-run\ncluster operator autoscaling on",
		Flags:   []cli.Flag{&cli.BoolFlag{Name: "dry-run", Usage: "record scaling decisions as events without applying them"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			return updateAutoscaling(c, client, func(config *cluster.AutoscalingConfig) string {
				config.Enabled, config.DryRun = true, c.Bool("dry-run")
				if config.DryRun {
					return "Autoscaling is on as a dry run: `cluster job scaling-events ID` lists what it would do"
				}
				return "Autoscaling is on: `cluster operator autoscaling status` shows the groups and their metrics"
			})
		},
	})
}

func autoscalingOff(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "off", Short: "disable autoscaling", Long: "All groups keep their current counts.", Example: "cluster operator autoscaling off",
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			return updateAutoscaling(c, client, func(config *cluster.AutoscalingConfig) string {
				config.Enabled, config.DryRun = false, false
				return "Autoscaling is off: all groups keep their current counts"
			})
		},
	})
}

func autoscalingSet(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "set", Short: "configure the metric sources that autoscaling may query",
		Long: "The leader runs the queries, and it may reach addresses that job submitters cannot. Checks can\n" +
			"therefore query only the URLs that an operator has allowed with -allow, and paths below them.",
		Example: "cluster operator autoscaling set -prometheus http://10.0.0.5:9090\ncluster operator autoscaling set -allow http://queue.example:8080/stats",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "prometheus", Usage: "Prometheus `URL` for checks with source = \"prometheus\"; an empty value removes it"},
			&cli.StringSliceFlag{Name: "allow", KeepSpace: true, Usage: "allow checks with source = \"url\" to query `URL` and paths below it (repeatable)"},
			&cli.StringSliceFlag{Name: "forbid", KeepSpace: true, Usage: "remove `URL` from the allowed list (repeatable)"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if !c.IsSet("prometheus") && !c.IsSet("allow") && !c.IsSet("forbid") {
				return errors.New("configure autoscaling: specify -prometheus, -allow or -forbid with a URL")
			}
			return updateAutoscaling(c, client, func(config *cluster.AutoscalingConfig) string {
				cli.ApplyFlag(c, "prometheus", &config.Prometheus, c.String("prometheus"))
				config.URLs = slices.DeleteFunc(config.URLs, func(url string) bool { return slices.Contains(c.StringSlice("forbid"), url) })
				config.URLs = lists.AppendUnique(config.URLs, c.StringSlice("allow")...)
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
func updateAutoscaling(c *cli.Context, client *api.Client, change func(*cluster.AutoscalingConfig) string) error {
	config, err := client.Autoscaling(c.Ctx())
	if err != nil {
		return err
	}
	done := change(&config)
	if err := client.PutAutoscaling(c.Ctx(), config); err != nil {
		return err
	}
	c.Out.Line("%s", done)
	return nil
}

func autoscalingStatus(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "status", Short: "show the autoscaling state and current metrics", Example: "cluster operator autoscaling status",
		Long:  "Lists the groups of all namespaces. -json prints the configuration.",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.AutoscalingRead.Path, api.Query{})
			}
			config, err := client.Autoscaling(c.Ctx())
			if err != nil {
				return err
			}
			state := "off: enable it with `cluster operator autoscaling on`"
			if config.DryRun {
				state = "dry run"
			} else if config.Enabled {
				state = "on"
			}
			c.Out.Pairs([]cli.Pair{{Key: "Autoscaling", Value: state}, {Key: "Metric Sources", Value: formatMetricSources(config)}})
			if !config.Enabled {
				return nil
			}
			evaluations, err := client.AutoscalerStatuses(c.Ctx(), api.Query{Namespace: cluster.AllNamespaces})
			if err != nil {
				return err
			}
			c.Out.Line("")
			printScalingEvaluations(c.Out, evaluations)
			return nil
		},
	})
}

func printScalingEvaluations(o *cli.Output, evaluations []cluster.AutoscalerStatus) {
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
