// This file implements `cluster compose events`.

package composecmd

import (
	"encoding/json"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/server/api"
)

func composeEvents(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "events", Short: "follow the events of a project's containers", Args: "[SERVICE…]", MaxArgs: -1,
		Long: "The events are create, start, kill, oom, die, stop and restart. Only the latest events of each\n" +
			"container are kept for --since.\n" + tasklog.TimeHelp,
		Example: "cluster compose events --json\ncluster compose events --since 1h --until 0s web",
		Flags: composeFlags(
			&cli.BoolFlag{Name: "json", Usage: "print each event as one line of JSON"},
			&cli.StringFlag{Name: "since", Usage: "start with the events at or after `TIME`"},
			&cli.StringFlag{Name: "until", Usage: "stop at `TIME`"}),
		Run: followEvents,
	})
}

func followEvents(c *cli.Context) error {
	times, err := tasklog.RangeFromFlags(c)
	if err != nil {
		return err
	}
	since, until := int64(0), int64(math.MaxInt64)
	if times != nil {
		since, until = times.Bounds()
	}
	p, err := findProject(c, false)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(c.Args().Slice(), p.isOrphan) { // it must then be deployed
		if _, err := p.deployedServices(c.Args().Slice(), false); err != nil {
			return err
		}
	}
	var feed deploy.EventFeed
	isService := map[string]bool{} // by job ID; a removed job stays, for its last events
	for q := p.query(); ; {
		allocs, meta, err := p.client.Allocations(c.Ctx(), q)
		if err == nil {
			allocs, err = p.serviceAllocs(allocs, isService)
		}
		if err != nil {
			return err
		}
		for _, e := range feed.Next(p.name, allocs) {
			inRange := (q.Index != 0 || c.IsSet("since")) && e.Time.UnixNano() >= since && e.Time.UnixNano() < until
			if inRange && (c.NArg() == 0 || slices.Contains(c.Args().Slice(), e.Service)) {
				if err := p.printContainerEvent(e); err != nil {
					return err
				}
			}
		}
		left := time.Duration(until - c.App.Now().UnixNano())
		if left <= 0 {
			return nil
		}
		q.Index, q.Wait = max(meta.Index, 1), min(max(left, time.Millisecond), time.Minute)
	}
}

// serviceAllocs returns the allocations of the project's services. It adds new jobs to isService.
func (p *composeProject) serviceAllocs(allocs []api.AllocListStub, isService map[string]bool) ([]api.AllocListStub, error) {
	allocs = slices.DeleteFunc(allocs, func(a api.AllocListStub) bool { return !strings.HasPrefix(a.JobID, p.name+"-") })
	for _, a := range allocs {
		if _, known := isService[a.JobID]; known {
			continue
		}
		if err := p.engine.LoadJobs(p.Ctx()); err != nil {
			return nil, err
		}
		for _, id := range p.engine.ServiceJobIDs() {
			isService[id] = true
		}
		isService[a.JobID] = slices.Contains(p.engine.ServiceJobIDs(), a.JobID)
	}
	return slices.DeleteFunc(allocs, func(a api.AllocListStub) bool { return !isService[a.JobID] }), nil
}

func (p *composeProject) printContainerEvent(e deploy.ContainerEvent) error {
	if p.Bool("json") {
		return json.NewEncoder(p.App.Stdout).Encode(e)
	}
	attributes := lists.KeyValues(e.Attributes)
	p.Out.Line("%s container %s %s (%s)", e.Time.Format("2006-01-02 15:04:05.000000"), e.Action, e.AllocID, strings.Join(attributes, ", "))
	return nil
}
