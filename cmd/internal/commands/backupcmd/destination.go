// This file implements `cluster backup destination`.

package backupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/cmd/internal/agekeys"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

func destinationAdd(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "add", Short: "test and store a backup destination", Args: "NAME LOCATION", MinArgs: 2, MaxArgs: 2,
		Long: "LOCATION is s3://BUCKET/PREFIX or a directory. With -format restic, backups are incremental, and\n" +
			"LOCATION can also be sftp:USER@HOST:/PATH or rest:https://HOST:PORT/PATH. The nodes then need restic\n" +
			"0.17 or later. Keep a copy of the password outside the cluster: no backup opens without it.\n\n" +
			"A bucket's credentials are AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in -env-file, or else in the\n" +
			"environment. Without them, a terminal prompts for them. They are stored encrypted, and are never\n" +
			"shown again. AWS_ENDPOINT_URL, AWS_REGION and AWS_S3_ADDRESSING_STYLE are read in the same way,\n" +
			"and so are RESTIC_REST_USERNAME and RESTIC_REST_PASSWORD for a REST server.\n\n" +
			"A directory must exist on the nodes, and should be shared storage, such as an NFS mount.\n\n" +
			"Nothing is backed up until a policy names the destination: see `cluster backup policy set`.",
		Example: "cluster backup destination add -endpoint https://s3.example.org offsite s3://backups/cluster\n" +
			"cluster backup destination add -env-file s3.env -recipients-file keys.txt offsite s3://backups\n" +
			"cluster backup destination add nas /mnt/backup\n" +
			"cluster backup destination add -format restic -password-file pw offsite s3://backups/cluster\n" +
			"cluster backup destination add -format restic -password-file pw -ssh-key id_ed25519 nas sftp:backup@nas:/srv/cluster",
		Flags: slices.Concat([]cli.Flag{
			&cli.StringFlag{Name: "endpoint", Usage: "the `URL` of an S3-compatible store (default: Amazon S3)"},
			&cli.StringFlag{Name: "s3-region", Usage: "the bucket's `REGION`"},
			&cli.StringFlag{Name: "env-file", Usage: "read the S3 or REST settings from NAME=VALUE lines in `FILE`, or - for standard input"},
			&cli.BoolFlag{Name: "replace", Usage: "replace all settings of an existing destination"},
		}, agekeys.RecipientFlags(), resticFlags()),
		RunWithClient: refuseEmptyName(func(c *cli.Context, client *api.Client) error {
			d, err := readDestination(c)
			if err != nil {
				return err
			}
			name := c.Args().First()
			results, err := client.PutDestination(c.Ctx(), name, d, c.Bool("replace"))
			if err != nil {
				return err
			}
			for _, line := range groupByText(results, func(r api.DestinationResult) string { return r.Error }) {
				c.Out.Warn("backups will fail on %s", line)
			}
			printWarnings(c, results)
			c.Out.Line("Tested and stored backup destination %q", name)
			if d.AppendOnly {
				c.Out.Line("It is append-only, so no backup in it expires: delete old ones with restic forget on its server")
			}
			if !c.Bool("replace") {
				c.Out.Line("Back up all volumes to it daily with `cluster backup policy set -destination %s`", name)
			}
			return nil
		}),
	})
}

func printWarnings(c *cli.Context, results []api.DestinationResult) {
	for _, line := range groupByText(results, func(r api.DestinationResult) string { return r.Warning }) {
		c.Out.Warn("%s", line)
	}
}

// groupByText returns a line such as "nodes a, b: TEXT" for each distinct text that is not empty.
func groupByText(results []api.DestinationResult, textOf func(api.DestinationResult) string) (lines []string) {
	var texts []string
	nodes := map[string][]string{}
	for _, result := range results {
		if text := textOf(result); text != "" {
			texts, nodes[text] = lists.AppendUnique(texts, text), append(nodes[text], result.Node)
		}
	}
	for _, text := range texts {
		noun := "node"
		if len(nodes[text]) > 1 {
			noun = "nodes"
		}
		lines = append(lines, fmt.Sprintf("%s %s: %s", noun, strings.Join(nodes[text], ", "), termfmt.OneLine(text)))
	}
	return lines
}

// readDestination returns the destination that the command line describes.
func readDestination(c *cli.Context) (d api.DestinationConfig, err error) {
	d.Location, d.Endpoint, d.Region = c.Args().Get(1), c.String("endpoint"), c.String("s3-region")
	if d.Recipients, err = agekeys.Recipients(c); err != nil {
		return d, err
	}
	setting := c.App.Getenv
	if c.IsSet("env-file") {
		text, _, err := cli.ReadFile(c, c.String("env-file"))
		if err != nil {
			return d, fmt.Errorf("read flag -env-file: %w", err)
		}
		setting = archive.ParseSettings(text, func(string) string { return "" }) // two accounts' settings must not mix
	}
	if err := readResticSettings(c, &d, setting); err != nil {
		return d, err
	}
	if !strings.HasPrefix(d.Location, "s3://") && (!c.IsSet("env-file") || d.Format != "") {
		return d, nil
	}
	if role, _ := strconv.ParseBool(setting("AWS_USE_INSTANCE_ROLE")); role {
		return d, errors.New("read credentials: a destination cannot use the instance role: use an access key, or a backup block")
	}
	d.Endpoint = cmp.Or(d.Endpoint, setting("AWS_ENDPOINT_URL_S3"), setting("AWS_ENDPOINT_URL"))
	d.Region = cmp.Or(d.Region, setting("AWS_REGION"), setting("AWS_DEFAULT_REGION"))
	d.AddressingStyle, d.SessionToken = setting("AWS_S3_ADDRESSING_STYLE"), setting("AWS_SESSION_TOKEN")
	if d.SessionToken != "" {
		c.Out.Warn("AWS_SESSION_TOKEN is set, so backups will fail when it expires: prefer a permanent access key")
	}
	if d.AccessKeyID, err = orPrompt(c, setting("AWS_ACCESS_KEY_ID"), "Access key ID"); err != nil {
		return d, err
	}
	if d.AccessKeyID == "" {
		c.Out.Warn("AWS_ACCESS_KEY_ID is not set, so requests to the bucket are anonymous")
		return d, nil
	}
	d.SecretAccessKey, err = orPrompt(c, setting("AWS_SECRET_ACCESS_KEY"), "Secret access key")
	return d, err
}

// orPrompt asks for an empty value, if there is a terminal.
func orPrompt(c *cli.Context, value, label string) (_ string, err error) {
	if value == "" && c.StdinIsTerminal() {
		value, err = c.PromptSecret(label + " (input is hidden): ")
	}
	return strings.TrimSpace(value), err
}

func destinationList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list backup destinations", Example: "cluster backup destination list",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: refuseEmptyName(func(c *cli.Context, client *api.Client) error {
			all, err := client.Destinations(c.Ctx())
			switch {
			case err != nil:
				return err
			case c.WantsStructured():
				return c.PrintStructured(all)
			case len(all) == 0:
				c.Out.Line("No backup destinations: add one with `cluster backup destination add`")
				return nil
			}
			rows := [][]string{{"Name", "Location", "Endpoint", "Format", "Encrypted", "Used By"}}
			for _, d := range all {
				rows = append(rows, []string{d.Name, d.Location, d.Endpoint, d.DescribeFormat(),
					fmt.Sprint(len(d.Recipients) > 0 || d.Format == api.FormatRestic), strings.Join(d.UsedBy, ", ")})
			}
			c.Out.Table(rows)
			return nil
		}),
	})
}

func destinationTest(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "test", Short: "write, read and delete a test file in a destination", Args: "NAME", MinArgs: 1, MaxArgs: 1,
		Long: "A bucket is tested by the leader and by the nodes that back up to it, and a directory by all nodes.\n" +
			"The exit status is 1 if any of them fails.",
		Example: "cluster backup destination test offsite", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: refuseEmptyName(func(c *cli.Context, client *api.Client) error {
			results, err := client.TestDestination(c.Ctx(), c.Args().First())
			if err != nil {
				return err
			}
			rows := [][]string{{"Node", "Result"}}
			for _, result := range results {
				if rows = append(rows, []string{result.Node, cmp.Or(termfmt.OneLine(result.Error), "ok")}); result.Error != "" {
					err = fmt.Errorf("test backup destination %q: not all nodes can use it", c.Args().First())
				}
			}
			if c.WantsStructured() {
				return cmp.Or(c.PrintStructured(results), err)
			}
			c.Out.Table(rows)
			printWarnings(c, results)
			return err
		}),
	})
}

func destinationRemove(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "remove", Short: "remove a backup destination, and keep its files", Args: "NAME", MinArgs: 1, MaxArgs: 1,
		Long: "A destination that a policy names cannot be removed.", Example: "cluster backup destination remove offsite",
		Flags: []cli.Flag{&cli.BoolFlag{Name: "force", Usage: "remove it even if it has the newest backup of a volume"}},
		RunWithClient: refuseEmptyName(func(c *cli.Context, client *api.Client) error {
			if err := client.DeleteDestination(c.Ctx(), c.Args().First(), c.Bool("force")); err != nil {
				return err
			}
			c.Out.Line("Removed backup destination %q. Its files were not deleted", c.Args().First())
			return nil
		}),
	})
}
