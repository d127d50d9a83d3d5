// This file implements `cluster compose logs`.

package cmd

import (
	"fmt"
	"strconv"
	"sync"

	"github.com/urfave/cli/v2"
	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/composeplan"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
)

func (app *application) composeLogs() *cli.Command {
	return app.newCommand(commandSpec{
		name: "logs", short: "print the output of a project's containers", args: "[SERVICE…]", maxArgs: -1,
		long: "With --follow, lines from all nodes are merged in time order, and new containers are included.\n" +
			"With --since, --until or --timestamps, all lines are printed in time order.\n" + logTimeHelp,
		example: "cluster compose logs -f\ncluster compose logs --tail 100 web db\ncluster compose logs -t --since 10m",
		flags: composeFlags(append([]cli.Flag{
			&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "follow the logs"},
			&cli.StringFlag{Name: "tail", Aliases: []string{"n"}, Usage: "start with the last `N` lines of each log (default: all)"},
			&cli.BoolFlag{Name: "no-log-prefix", Usage: "do not prefix lines with the container's name"},
		}, logTimeFlags("t")...)...),
		run: printProjectLogs,
	})
}

func printProjectLogs(c *cmdContext) (err error) {
	tail := -1
	if text := c.String("tail"); text != "" && text != "all" {
		if tail, err = strconv.Atoi(text); err != nil || tail < 0 {
			return fmt.Errorf("read flag --tail %q: expected a number of lines, or all", truncateInput(text))
		}
	}
	times, err := c.logRange()
	if err != nil {
		return err
	}
	p, err := c.findProject(false)
	if err != nil {
		return err
	}
	services, err := p.deployedServices(c.Args().Slice(), false)
	if err == nil && len(services) == 0 {
		err = p.errNotDeployed()
	}
	if err != nil {
		return err
	}
	width := 0
	for _, s := range services {
		width = max(width, len(s.name)+len("-1"))
	}
	var streamers []*jobLogStreamer
	for i, s := range services {
		l := &jobLogStreamer{client: p.client, key: s.job.Key(), task: s.name, tail: tail, out: c.out, notes: c.app.stderr,
			streams: []logStream{{"stdout", c.app.stdout}, {"stderr", c.app.stderr}}}
		l.prefix = func(a api.AllocListStub) string {
			if c.Bool("no-log-prefix") {
				return ""
			}
			return c.out.Paint(labelColors[i%len(labelColors)], termfmt.Pad(fmt.Sprintf("%s-%d", s.name, composeplan.Number(a)), width)) + " | "
		}
		streamers = append(streamers, l)
	}
	if times != nil {
		return c.printTimedJobLogs(*times, streamers, c.Bool("follow"))
	}
	if c.Bool("follow") {
		return c.followAll(streamers)
	}
	for _, l := range streamers {
		if err := l.print(c.ctx()); err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
			return err
		}
	}
	return nil
}

// followAll follows the logs of several jobs as one stream, until all have stopped.
func (c *cmdContext) followAll(streamers []*jobLogStreamer) error {
	merger := newLogMerger()
	var writer sync.WaitGroup
	defer writer.Wait()
	defer merger.close()
	writer.Go(merger.run)
	readers, ctx := errgroup.WithContext(c.ctx())
	for _, l := range streamers {
		l.merger = merger
		readers.Go(func() error { return l.feedMerger(ctx) })
	}
	if err := readers.Wait(); c.ctx().Err() == nil {
		return err
	}
	return nil // interrupted by the user
}
