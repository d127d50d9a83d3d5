// This file implements `cluster job history`.

package cmd

import (
	"errors"
	"slices"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) jobHistory() *cli.Command {
	return app.newCommand(commandSpec{
		name: "history", short: "list a job's versions", args: "ID", minArgs: 1, maxArgs: 1,
		long: "The cluster keeps the latest versions (6, or job_tracked_versions in the server configuration),\n" +
			"tagged versions, versions that an allocation runs or ran, and the latest stable version.",
		example: "cluster job history web\ncluster job history -json web\ncluster job history -p web\ncluster job history -p -version 5 -diff-version 3 web\ncluster job history -version 3 -full web",
		flags: []cli.Flag{&cli.BoolFlag{Name: "json", Usage: "print the versions as JSON; only one with -version, and with diffs with -p"}, templateFlag(),
			&cli.BoolFlag{Name: "p", Usage: "show the diff of each version"},
			&cli.StringFlag{Name: "diff-version", Usage: "with -p: compare with version `N` (default: the previous version)"},
			&cli.StringFlag{Name: "diff-tag", Usage: "with -p: compare with the version tagged `NAME`"},
			&cli.StringFlag{Name: "version", Usage: "show only version `N`, a number or a tag"},
			&cli.BoolFlag{Name: "full", Usage: "print the full versions as JSON, like -json"}},
		run: showHistory,
	})
}

func showHistory(c *cmdContext) error {
	against := c.String("diff-version") + c.String("diff-tag")
	switch {
	case c.String("diff-version") != "" && c.String("diff-tag") != "":
		return errors.New("compare versions: -diff-version cannot be combined with -diff-tag")
	case against != "" && !c.Bool("p"):
		return errors.New("compare versions: -diff-version and -diff-tag require -p")
	case c.Bool("p") && c.Bool("full"):
		return errors.New("list versions: -p cannot be combined with -full")
	}
	client, key, err := c.jobFromArg()
	if err != nil {
		return err
	}
	q := api.Query{Namespace: key.Namespace}
	one := c.String("version")
	versions, _, err := client.JobVersions(c.ctx(), key.ID, q)
	if err != nil {
		return err
	}
	var only, base *cluster.Job
	if one != "" {
		if only, err = c.resolveVersion(key, versions, one); err != nil {
			return err
		}
		versions = []*cluster.Job{only}
	}
	if c.Bool("p") {
		if against != "" {
			if base, err = c.fetchVersion(client, key, against); err != nil {
				return err
			}
		}
		return c.showChanges(client, key, only, base)
	}
	switch {
	case c.wantsStructured() && only != nil:
		return c.printStructured(only)
	case c.wantsStructured(), c.Bool("full"):
		return c.printStructured(versions)
	}
	c.out.versions(versions)
	return nil
}

// fetchVersion fetches a job version by number or tag.
func (c *cmdContext) fetchVersion(client *api.Client, key cluster.JobKey, text string) (*cluster.Job, error) {
	versions, _, err := client.JobVersions(c.ctx(), key.ID, api.Query{Namespace: key.Namespace})
	if err != nil {
		return nil, err
	}
	return c.resolveVersion(key, versions, text)
}

// showChanges prints the diff of each version against its predecessor, or against base if that is
// not nil. A non-nil only limits the output to that version.
func (c *cmdContext) showChanges(client *api.Client, key cluster.JobKey, only, base *cluster.Job) error {
	all, err := client.JobDiffs(c.ctx(), key.ID, base, api.Query{Namespace: key.Namespace})
	if err != nil {
		return err
	}
	if c.wantsStructured() {
		return c.printStructured(filterVersion(all, only))
	}
	d := diffPrinter{output: c.out}
	for i, version := range all.Versions {
		if only != nil && version.Version != only.Version {
			continue
		}
		c.out.versions([]*cluster.Job{version})
		switch {
		case base != nil && base.Version == version.Version:
			c.out.Line("\nBase version of the comparison\n")
		case i >= len(all.Diffs):
			c.out.Line("\nNo earlier version to compare with\n")
		case all.Diffs[i].Type == cluster.DiffNone:
			c.out.Line("\nNo changes\n")
		default:
			c.out.Line("")
			d.job(all.Diffs[i])
			c.out.Line("")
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

func (o *output) versions(versions []*cluster.Job) {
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
