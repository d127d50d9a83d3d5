// This file implements `cluster events`, which reads the event stream.

package statuscmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// streamReconnectTimeout is how long a streaming command tries to reconnect to the agent.
const streamReconnectTimeout = time.Minute

// Events returns `cluster events`.
func Events(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "events", Short: "show or stream cluster events", Args: "[NAME]", MaxArgs: 2,
		Long: "Servers keep the last few thousand events in memory and lose them on restart. With -f, the\n" +
			"command streams new events until interrupted, and reconnects if the agent is briefly\n" +
			"unavailable.\n\n" + target.NameHelp,
		Example: "cluster events\ncluster events -f\ncluster events -f shop\ncluster events -since 1h -topic Node\ncluster events -f -json | jq .Events[].Payload",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "f", Usage: "follow new events"},
			&cli.StringFlag{Name: "job", Usage: "show only events of `JOB`"},
			&cli.DurationFlag{Name: "since", Usage: "start `DURATION` ago, such as 10m (default: all retained events, or the last minute with -f)"},
			&cli.StringSliceFlag{Name: "topic", Usage: "show only events of `TOPIC`, such as Node or Service:NAME (repeatable)"},
			&cli.BoolFlag{Name: "json", Usage: "print one JSON object per line, in the format of /v1/event/stream"},
			target.ProjectFlag(),
		},
		RunWithClient: showEvents,
	})
}

func showEvents(c *cli.Context, client *api.Client) error {
	q := api.EventsQuery{Topics: c.StringSlice("topic"), Namespace: resolve.LookupNamespace(c), End: !c.Bool("f"), Since: c.Duration("since")}
	if q.Since < 0 {
		return fmt.Errorf("read flag -since %s: expected a positive duration, such as 10m", q.Since)
	}
	if q.Since == 0 {
		q.Since = 10 * 365 * 24 * time.Hour
		if c.Bool("f") {
			q.Since = time.Minute
		}
	}
	var selected *target.Target
	if c.NArg() > 0 || c.String("job") != "" || c.IsSet("project") {
		if len(q.Topics) > 0 {
			return errors.New("show events: a name or -job cannot be combined with -topic: use -topic Allocation:JOB")
		}
		var err error
		if selected, err = resolveName(c, client); err != nil {
			return err
		}
		q.Topics, q.Namespace = topicsOf(selected), selected.Namespace
	}
	t := api.EventFormatter{Namespace: q.Namespace}
	if !c.Bool("json") {
		addJobs(c, client, &t)
	}
	return followEvents(c.Ctx(), client, q, func(e *api.Events) error {
		if selected != nil && selected.Container != "" {
			if e.Events = containerEvents(selected, e.Events); len(e.Events) == 0 {
				return nil
			}
		}
		if c.Bool("json") {
			line, err := json.Marshal(e)
			if err != nil {
				return err
			}
			c.Out.Line("%s", line)
			return nil
		}
		for i := range e.Events {
			if text := t.Format(&e.Events[i]).Text; text != "" {
				c.Out.Line("%s  %s", c.Out.EventTime(e.Time), c.Out.Status(termfmt.OneLine(text)))
			}
		}
		return nil
	})
}

// addJobs gives the formatter the current jobs, whose own events may be older than the stream.
func addJobs(c *cli.Context, client *api.Client, f *api.EventFormatter) {
	// Without permission to list jobs, a token can still read other events.
	stubs, _, _ := client.Jobs(c.Ctx(), api.Query{Namespace: f.Namespace, Params: map[string][]string{"meta": {"true"}}})
	for _, stub := range stubs {
		f.AddJob(&cluster.Job{ID: stub.ID, ParentID: stub.ParentID, Namespace: stub.Namespace, Meta: stub.Meta})
	}
}

// resolveName resolves NAME, or the job that -job or `job JOB` names.
func resolveName(c *cli.Context, client *api.Client) (*target.Target, error) {
	job := c.String("job")
	if c.NArg() == 2 && c.Args().First() == "job" && job == "" {
		job = c.Args().Get(1)
	} else if c.NArg() == 2 || c.NArg() == 1 && job != "" {
		return nil, errors.New("show events: specify one name, as in `cluster events shop`")
	}
	if job != "" || c.NArg() == 2 {
		key, err := resolve.Job(c, client, job)
		return &target.Target{Namespace: key.Namespace, Name: key.ID, Services: []target.Service{{Name: key.ID, Job: &cluster.Job{ID: key.ID}}}}, err
	}
	t, err := target.ResolveArgument(c, client)
	switch {
	case err != nil:
		return nil, err
	case len(t.Services) == 0:
		return nil, fmt.Errorf("show events: project %q has no services", t.Project)
	case t.Container != "":
		return t, requireContainer(c, client, t)
	}
	return t, nil
}

// topicsOf returns topics that cover the target's events.
func topicsOf(t *target.Target) (topics []string) {
	if t.Container != "" && t.Services[0].Job.IsTemplate() { // each launch has another job ID
		return []string{api.TopicAllocation, api.TopicService}
	}
	for _, s := range t.Services {
		topics = lists.AppendUnique(topics, "*:"+s.Job.ID)
	}
	return topics
}

// followEvents calls handle once for each batch of events, in order, until the stream ends or
// fails. It returns nil when ctx is done. After a disconnect it resumes behind the last event.
func followEvents(ctx context.Context, client *api.Client, q api.EventsQuery, handle func(*api.Events) error) error {
	return streamWithRetry(ctx, func() (bool, error) {
		started, err := readEvents(ctx, client, &q, handle)
		if q.End && errors.Is(err, io.EOF) {
			err = nil
		}
		return started, err
	})
}

// streamWithRetry calls read until it returns nil or a permanent error, and returns nil when ctx is
// done. It reconnects after io.EOF or an unavailable agent, unless no stream has started yet or the
// outage exceeds streamReconnectTimeout. read reports whether its stream started.
func streamWithRetry(ctx context.Context, read func() (started bool, err error)) error {
	var lost time.Time
	for everStarted := false; ; {
		started, err := read()
		if ctx.Err() != nil {
			return nil // interrupted by the user
		}
		if started {
			everStarted, lost = true, time.Time{}
		}
		switch {
		case err == nil || !everStarted || !errors.Is(err, io.EOF) && cluster.CodeOf(err) != cluster.CodeUnavailable:
			return err
		case lost.IsZero():
			lost = time.Now()
		case time.Since(lost) > streamReconnectTimeout:
			return err
		}
		if !timeutil.Sleep(ctx, 200*time.Millisecond) {
			return nil
		}
	}
}

// readEvents reads one stream to its end and updates q so that the next stream resumes there. It
// reports whether the stream started.
func readEvents(ctx context.Context, client *api.Client, q *api.EventsQuery, handle func(*api.Events) error) (started bool, err error) {
	stream, err := client.EventStream(ctx, *q)
	if err != nil {
		return false, err
	}
	defer stream.Close()
	for {
		events, err := stream.Next()
		if err != nil {
			return true, err
		}
		q.Index, q.Since = events.Index+1, 0
		if err := handle(events); err != nil {
			return true, err
		}
	}
}
