// This file implements `cluster job history`.

package jobcmd

import (
	"errors"
	"slices"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

func jobHistory(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "history", Short: "list a job's versions", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Long: "The cluster keeps the latest versions (6, or job_tracked_versions in the server configuration),\n" +
			"tagged versions, versions that an allocation runs or ran, and the latest stable version.",
		Example: "cluster job history web\ncluster job history -json web\ncluster job history -p web\ncluster job history -p -version 5 -diff-version 3 web\ncluster job history -version 3 -full web",
		Flags: []cli.Flag{&cli.BoolFlag{Name: "json", Usage: "print the versions as JSON; only one with -version, and with diffs with -p"}, cli.TemplateFlag(),
			&cli.BoolFlag{Name: "p", Usage: "show the diff of each version"},
			&cli.StringFlag{Name: "diff-version", Usage: "with -p: compare with version `N` (default: the previous version)"},
			&cli.StringFlag{Name: "diff-tag", Usage: "with -p: compare with the version tagged `NAME`"},
			&cli.StringFlag{Name: "version", Usage: "show only version `N`, a number or a tag"},
			&cli.BoolFlag{Name: "full", Usage: "print the full versions as JSON, like -json"}},
		RunWithClient: showHistory,
	})
}

func showHistory(c *cli.Context, client *api.Client) error {
	against := c.String("diff-version") + c.String("diff-tag")
	switch {
	case c.String("diff-version") != "" && c.String("diff-tag") != "":
		return errors.New("compare versions: -diff-version cannot be combined with -diff-tag")
	case against != "" && !c.Bool("p"):
		return errors.New("compare versions: -diff-version and -diff-tag require -p")
	case c.Bool("p") && c.Bool("full"):
		return errors.New("list versions: -p cannot be combined with -full")
	}
	key, err := resolve.Job(c, client, c.Args().First())
	if err != nil {
		return err
	}
	q := api.Query{Namespace: key.Namespace}
	one := c.String("version")
	versions, _, err := client.JobVersions(c.Ctx(), key.ID, q)
	if err != nil {
		return err
	}
	var only, base *cluster.Job
	if one != "" {
		if only, err = resolveVersion(c, key, versions, one); err != nil {
			return err
		}
		versions = []*cluster.Job{only}
	}
	if c.Bool("p") {
		if against != "" {
			if base, err = fetchVersion(c, client, key, against); err != nil {
				return err
			}
		}
		return showChanges(c, client, key, only, base)
	}
	switch {
	case c.WantsStructured() && only != nil:
		return c.PrintStructured(only)
	case c.WantsStructured(), c.Bool("full"):
		return c.PrintStructured(versions)
	}
	printVersions(c.Out, versions)
	return nil
}

// fetchVersion fetches a job version by number or tag.
func fetchVersion(c *cli.Context, client *api.Client, key cluster.JobKey, text string) (*cluster.Job, error) {
	versions, _, err := client.JobVersions(c.Ctx(), key.ID, api.Query{Namespace: key.Namespace})
	if err != nil {
		return nil, err
	}
	return resolveVersion(c, key, versions, text)
}

// showChanges prints the diff of each version against its predecessor, or against base if that is
// not nil. A non-nil only limits the output to that version.
func showChanges(c *cli.Context, client *api.Client, key cluster.JobKey, only, base *cluster.Job) error {
	all, err := client.JobDiffs(c.Ctx(), key.ID, base, api.Query{Namespace: key.Namespace})
	if err != nil {
		return err
	}
	if c.WantsStructured() {
		return c.PrintStructured(filterVersion(all, only))
	}
	d := display.DiffPrinter{Output: c.Out}
	for i, version := range all.Versions {
		if only != nil && version.Version != only.Version {
			continue
		}
		printVersions(c.Out, []*cluster.Job{version})
		switch {
		case base != nil && base.Version == version.Version:
			c.Out.Line("\nBase version of the comparison\n")
		case i >= len(all.Diffs):
			c.Out.Line("\nNo earlier version to compare with\n")
		case all.Diffs[i].Type == cluster.DiffNone:
			c.Out.Line("\nNo changes\n")
		default:
			c.Out.Line("")
			d.Job(all.Diffs[i])
			c.Out.Line("")
		}
	}
	return nil
}

// filterVersion reduces all to one version and its diff. If only is nil, it returns all.
func filterVersion(all api.JobVersions, only *cluster.Job) api.JobVersions {
	if only == nil {
		return all
	}
	i := slices.IndexFunc(all.Versions, func(j *cluster.Job) bool { return j.Version == only.Version })
	if i < 0 { // garbage collected in the meantime
		i = len(all.Versions)
	}
	all.Versions = all.Versions[i:min(i+1, len(all.Versions))]
	all.Diffs = all.Diffs[min(i, len(all.Diffs)):min(i+1, len(all.Diffs))]
	return all
}

func printVersions(o *cli.Output, versions []*cluster.Job) {
	tagged := slices.ContainsFunc(versions, func(j *cluster.Job) bool { return j.VersionTag != nil })
	rows := [][]string{{"Version", "Stable", "Stopped", "Submit Date"}}
	if tagged {
		rows[0] = append(rows[0], "Tag", "Description")
	}
	for _, j := range versions {
		row := []string{strconv.FormatUint(j.Version, 10), strconv.FormatBool(j.Stable), strconv.FormatBool(j.Stop), o.Timestamp(j.SubmitTime)}
		if tag := j.VersionTag; tag != nil {
			row = append(row, tag.Name, termfmt.FirstLine(tag.Description))
		} else if tagged {
			row = append(row, termfmt.None, termfmt.None)
		}
		rows = append(rows, row)
	}
	o.Table(rows)
}
