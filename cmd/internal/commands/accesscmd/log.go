// This file implements `cluster access log`, which prints the audit log.

package accesscmd

import (
	"cmp"
	"encoding/json"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

func accessLog(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "log", Short: "show the audit log",
		Long: "The cluster keeps the last 4096 changes and who made them. Request contents, such as job files\n" +
			"and secrets, are not recorded. With -f, new entries are printed until you press Ctrl-C.\n\n" +
			"-filter compares the fields that -json shows, where some actions have other names.",
		Example: "cluster access log -n 20\ncluster access log -filter 'Who contains \"deputy\"'\ncluster access log -f -json >> /var/log/cluster-changes.json",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), cli.VerboseFlag(),
			&cli.BoolFlag{Name: "f", Usage: "follow new entries"},
			&cli.IntFlag{Name: "n", Usage: "show only the last `N` entries"},
			&cli.StringFlag{Name: "filter", Usage: "show only entries that match the filter `EXPRESSION`"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			q := api.Query{Filter: c.String("filter")}
			notes, meta, err := client.AccessLog(c.Ctx(), q)
			if err != nil {
				return err
			}
			if n := c.Int("n"); n > 0 {
				notes = notes[max(0, len(notes)-n):]
			}
			if !c.Bool("f") {
				if c.WantsStructured() {
					return c.PrintStructured(notes)
				}
				if len(notes) == 0 {
					c.Out.Line("No audit log entries")
					return nil
				}
				printAuditLog(c.Out, notes, c.Bool("verbose"))
				return nil
			}
			for {
				if err := printAuditLines(c, notes); err != nil {
					return err
				}
				q.Index = meta.Index
				next, newer, err := client.AccessLog(c.Ctx(), q)
				switch {
				case c.Ctx().Err() != nil:
					return nil
				case err != nil && !cli.IsTransient(err):
					return err
				case err != nil: // the agent is restarting, or a leader election is in progress
					notes = nil
					timeutil.Sleep(c.Ctx(), cli.MaxBackoff)
				default:
					notes, meta = next, newer
				}
			}
		},
	})
}

// printAuditLines prints one line per audit log entry, as text or JSON.
func printAuditLines(c *cli.Context, notes []cluster.AuditEntry) error {
	for _, n := range notes {
		if !c.Bool("json") {
			c.Out.Line("%s  %s", time.Unix(0, n.Time).UTC().Format(time.RFC3339), termfmt.OneLine(formatAuditEntry(n, c.Bool("verbose"))))
			continue
		}
		text, err := json.Marshal(n)
		if err != nil {
			return err
		}
		c.Out.Line("%s", text)
	}
	return nil
}

func printAuditLog(o *cli.Output, notes []cluster.AuditEntry, verbose bool) {
	rows := [][]string{{"Time", "Change"}}
	for _, n := range notes {
		rows = append(rows, []string{time.Unix(0, n.Time).UTC().Format(time.RFC3339), formatAuditEntry(n, verbose)})
	}
	o.Table(rows)
}

// formatAuditEntry describes an audit log entry: the caller, the action, its origin and the reason
// for a rejection.
func formatAuditEntry(n cluster.AuditEntry, verbose bool) string {
	action, object := n.DisplayAction()
	text := n.Who + ": " + action
	if object != "" {
		at := strings.LastIndex(object, " (") // as in "deputy (ID)"
		name, whole := object[:max(0, at)], strings.TrimSuffix(strings.TrimPrefix(object[max(0, at):], " ("), ")")
		if id, err := cluster.ParseID(whole); err == nil {
			object = termfmt.ID(id, verbose)
			if name != "" {
				object = name + " (" + object + ")"
			}
		}
		text += " " + object
	}
	if n.Namespace != "" && n.Namespace != cluster.DefaultNamespace {
		text += " in namespace " + n.Namespace
	}
	if n.Through != "" {
		through := n.Through
		if id, err := cluster.ParseID(through); err == nil {
			through = "node " + termfmt.ID(id, verbose)
		}
		text += ", from " + through
	}
	if n.Result != "" {
		text += ": rejected: " + n.Result
	}
	return cmp.Or(text, "unknown")
}
