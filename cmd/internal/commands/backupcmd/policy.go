// This file implements `cluster backup policy`.

package backupcmd

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/backup"
)

func subjectFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "volume", Usage: "select the policy of `VOLUME`, instead of the default for all volumes"},
		&cli.BoolFlag{Name: "snapshots", Usage: "select the policy for snapshots of the cluster state"},
	}
}

func policySet(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "set", Short: "schedule backups of all volumes, one volume or the cluster state",
		Long: "The command replaces the whole policy. A volume's own policy comes first, then a backup block of\n" +
			"its node that selects it, then the default for all volumes. The first backup is made at once.\n\n" +
			"A backup stays while any of -keep, -keep-daily, -keep-weekly and -keep-monthly covers it. The last\n" +
			"three count only the days, weeks and months that have a backup, and -keep-for does not limit them.\n" +
			"If a volume shrinks to less than half, its last large backup stays too, and is reported as a problem.\n\n" +
			"Snapshots are encrypted with a passphrase. Keep a copy of it outside the cluster.",
		Example: "cluster backup policy set -destination offsite -cron '0 3 * * *' -time-zone Europe/Berlin\n" +
			"cluster backup policy set -volume postgres -interval 1h -keep 48\n" +
			"cluster backup policy set -volume photos -keep-daily 7 -keep-monthly 12 -exclude thumbnails\n" +
			"cluster backup policy set -destination offsite -test-every 168h\n" +
			"cluster backup policy set -volume cache -off\n" +
			"cluster backup policy set -snapshots -destination offsite -passphrase-file passphrase.txt",
		Flags: append(subjectFlags(),
			&cli.StringFlag{Name: "destination", Usage: "write to the destination `NAME` (default with -volume: that for all volumes)"},
			&cli.DurationFlag{Name: "interval", Usage: "make a backup every `DURATION` (default: 24h)"},
			&cli.StringFlag{Name: "cron", Usage: "make backups at the times of the cron `EXPRESSION`"},
			&cli.StringFlag{Name: "time-zone", Usage: "the time `ZONE` of -cron, and of the days, weeks and months to keep (default: UTC)"},
			&cli.IntFlag{Name: "keep", Usage: "keep the newest `N` backups (default: 14, or 1 with -keep-daily, -keep-weekly or -keep-monthly)"},
			&cli.DurationFlag{Name: "keep-for", Usage: "limit -keep to backups that are at most `DURATION` old, and the newest"},
			&cli.IntFlag{Name: "keep-daily", Usage: "also keep the last backup of each of `N` days"},
			&cli.IntFlag{Name: "keep-weekly", Usage: "also keep the last backup of each of `N` weeks, which start on Monday"},
			&cli.IntFlag{Name: "keep-monthly", Usage: "also keep the last backup of each of `N` months"},
			&cli.StringSliceFlag{Name: "exclude",
				Usage: "leave out the paths that match `PATTERN`, from the volume's root, such as cache or '**/*.log' (repeatable)"},
			&cli.DurationFlag{Name: "max-pause", Usage: "fail instead of pausing tasks for longer than `DURATION` (default: 30s without space for a copy)"},
			&cli.DurationFlag{Name: "test-every", Usage: "test a restore of the newest backup every `DURATION`, such as 168h"},
			&cli.BoolFlag{Name: "test-sample", Usage: "limit those tests to reading the backup, without a restore"},
			&cli.BoolFlag{Name: "off", Usage: "make no scheduled backups of -volume"},
			&cli.StringFlag{Name: "passphrase-file",
				Usage: "encrypt snapshots with the first line of `FILE` (" + cli.EnvPassphrase + "; default: the stored passphrase)"}),
		RunWithClient: refuseEmptyName(func(c *cli.Context, client *api.Client) error {
			p := cluster.BackupPolicy{Off: c.Bool("off"), Destination: c.String("destination"), Interval: c.Duration("interval"),
				Cron: c.String("cron"), TimeZone: c.String("time-zone"), Keep: c.Int("keep"), KeepFor: c.Duration("keep-for"),
				KeepDaily: c.Int("keep-daily"), KeepWeekly: c.Int("keep-weekly"), KeepMonthly: c.Int("keep-monthly"),
				Exclude: cluster.NewExcludePatterns(c.StringSlice("exclude")), MaxPause: c.Duration("max-pause"),
				TestEvery: c.Duration("test-every"), TestSample: c.Bool("test-sample")}
			switch {
			case c.IsSet("keep") && p.Keep == 0, c.IsSet("interval") && p.Interval == 0: // the API would use the defaults
				return errors.New("set backup policy: -keep must be at least 1, and -interval at least 1m")
			case c.IsSet("passphrase-file") && !c.Bool("snapshots"):
				return errors.New("set backup policy: -passphrase-file needs -snapshots: " +
					"volume backups are encrypted to the -recipient of their destination")
			}
			subject, err := writePolicy(c, client, &p)
			if err == nil {
				c.Out.Line("Set the backup policy for %s: %s", subject, p)
			}
			return err
		}),
	})
}

func policyRemove(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "remove", Short: "remove a backup policy, and keep its backups", Flags: subjectFlags(),
		Long:    "A volume without its own policy follows its node's backup block, or the default for all volumes.",
		Example: "cluster backup policy remove -volume postgres\ncluster backup policy remove -snapshots",
		RunWithClient: refuseEmptyName(func(c *cli.Context, client *api.Client) error {
			subject, err := writePolicy(c, client, nil)
			if err == nil {
				c.Out.Line("Removed the backup policy for %s. Existing backups were not deleted", subject)
			}
			return err
		}),
	})
}

// writePolicy sets or removes the policy that subjectFlags select, and describes its subject.
func writePolicy(c *cli.Context, client *api.Client, p *cluster.BackupPolicy) (subject string, err error) {
	var warnings []string
	switch {
	case c.IsSet("volume") && c.Bool("snapshots"):
		return "", errors.New("read flags: -volume and -snapshots select different policies: use one of them")
	case c.Bool("snapshots"):
		passphrase, err := readPassphrase(c)
		if err != nil {
			return "", err
		}
		return "snapshots", client.SetSnapshotPolicy(c.Ctx(), p, passphrase)
	case c.IsSet("volume"):
		var id cluster.ID
		if id, err = resolve.VolumeID(c, client, c.String("volume")); err != nil {
			return "", err
		}
		subject = fmt.Sprintf("volume %q", c.String("volume"))
		warnings, err = client.SetVolumePolicy(c.Ctx(), id, p)
	default:
		subject = "all volumes"
		warnings, err = client.SetBackupPolicy(c.Ctx(), p)
	}
	for _, warning := range warnings {
		c.Out.Warn("%s", termfmt.Printable(warning))
	}
	return subject, err
}

func readPassphrase(c *cli.Context) (string, error) {
	if !c.IsSet("passphrase-file") {
		return c.App.Getenv(cli.EnvPassphrase), nil
	}
	text, _, err := cli.ReadFile(c, c.String("passphrase-file"))
	if err != nil {
		return "", fmt.Errorf("read passphrase: %w", err)
	}
	return backup.Passphrase(text)
}

// listedPolicy is an entry in the output of `cluster backup policy list`.
type listedPolicy struct {
	Scope     string // volumes, snapshots or volume
	Namespace string `json:",omitempty"`
	Volume    string `json:",omitempty"`
	cluster.BackupPolicy
}

func policyList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list backup policies", Long: "`cluster volume status` shows which policy applies to a volume.",
		Example: "cluster backup policy list", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: refuseEmptyName(func(c *cli.Context, client *api.Client) error {
			q := api.Query{Namespace: c.Namespace(cluster.AllNamespaces)}
			settings, err := client.BackupSettings(c.Ctx(), q)
			if err != nil {
				return err
			}
			stubs, _, err := client.Volumes(c.Ctx(), q)
			if err != nil {
				return err
			}
			all, rows := []listedPolicy{}, [][]string{{"Applies To", "Namespace", "Policy"}}
			add := func(p *cluster.BackupPolicy, label string, entry listedPolicy) {
				if p != nil {
					entry.BackupPolicy = p.WithDefaults()
					all, rows = append(all, entry), append(rows, []string{label, cmp.Or(entry.Namespace, "*"), p.String()})
				}
			}
			add(settings.Snapshots, "snapshots", listedPolicy{Scope: "snapshots"})
			add(settings.Volumes, "all volumes", listedPolicy{Scope: "volumes"})
			for _, v := range stubs {
				add(v.BackupPolicy, "volume "+v.Name, listedPolicy{Scope: "volume", Namespace: v.Namespace, Volume: v.Name})
			}
			switch {
			case c.WantsStructured():
				return c.PrintStructured(all)
			case len(all) == 0:
				c.Out.Line("No backup policies: add one with `cluster backup policy set`")
			default:
				c.Out.Table(rows)
			}
			return nil
		}),
	})
}
