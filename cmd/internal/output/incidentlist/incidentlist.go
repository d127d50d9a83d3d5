// Package incidentlist implements the flag -since of `cluster problems` and `cluster job why`, which prints
// the incident history.
package incidentlist

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

// SinceFlag returns the flag that Read uses.
func SinceFlag() cli.Flag {
	return &cli.StringFlag{Name: "since", Usage: "also list the incidents since `TIME`, such as 24h"}
}

// History is the incidents of a time range.
type History struct {
	Since time.Time
	api.IncidentList
}

// Read lists the incidents that the flag and the filter select, also without a leader. It returns nil if the
// flag is not set.
func Read(c *cli.Context, client *api.Client, f api.IncidentFilter) (*History, error) {
	text := c.String("since")
	if text == "" {
		return nil, nil
	}
	since, err := tasklog.ParseTime(text, c.App.Now())
	if err != nil {
		return nil, fmt.Errorf("read flag -since %q: %w", cli.TruncateInput(text), err)
	}
	if f.Since = time.Unix(0, since).UTC(); f.Since.After(c.App.Now()) {
		return nil, fmt.Errorf("read flag -since %q: that time is in the future", cli.TruncateInput(text))
	}
	list, err := client.Incidents(c.Ctx(), f, api.Query{Stale: true})
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return nil, cluster.Errorf(cluster.CodeNotFound, "list incidents: the servers run a version that keeps none: upgrade them with `cluster upgrade`")
	}
	if err != nil {
		return nil, err
	}
	return &History{f.Since, *list}, nil
}

// Print prints a line for each incident and the command for its logs, and then a heading for the present
// state. Incidents that another has caused are indented below it. A nil History prints nothing.
func (h *History) Print(o *cli.Output) {
	if h == nil {
		return
	}
	const red, yellow = "31", "33"
	now := o.Now()
	for _, i := range joinDeployments(h.Incidents) {
		indent, title := "", termfmt.OneLine(i.Title)
		if i.CausedBy != "" {
			indent = "  "
		}
		if color := map[api.Severity]string{api.SeverityCritical: red, api.SeverityWarning: yellow}[i.Severity]; color != "" {
			title = o.Paint(color, title)
		}
		if i.Count > 1 {
			title += fmt.Sprintf(" %d times", i.Count)
		}
		if i.Cause != "" {
			title += ": " + termfmt.OneLine(i.Cause)
		}
		if i.User != "" {
			title += " (by " + termfmt.OneLine(i.User) + ")"
		}
		o.Line("%s%s %s", indent, formatSpan(i.Start, i.End, now), title)
		switch {
		case i.LogsCommand == "" || isSuccessfulDeployment(i):
		case i.JobID == "":
			o.Line("%s  %s", indent, o.Faint("Logs on "+termfmt.OneLine(i.NodeName+": "+i.LogsCommand)))
		default:
			o.Line("%s  %s", indent, o.Faint("Logs: "+termfmt.OneLine(i.LogsCommand)))
		}
	}
	if h.Hidden > 0 {
		o.Line("%s not shown, for lack of permission: use a server's agent, or `cluster login`", termfmt.Plural(h.Hidden, "incident"))
	}
	none := len(h.Incidents)+h.Hidden == 0
	switch complete := h.CompleteSince; {
	case complete.IsZero():
		o.Line("Incidents are not recorded yet: that needs a leader, and all servers upgraded")
	case none && complete.After(h.Since):
		o.Line("No incidents since %s; the time before is unknown", formatMinute(complete, now))
	case none:
		o.Line("No incidents since %s", formatMinute(h.Since, now))
	case complete.After(h.Since):
		o.Line("%s", o.Faint("Incidents before "+formatMinute(complete, now)+" may be missing"))
	}
	o.Heading("Now")
}

func isSuccessfulDeployment(i api.Incident) bool {
	return i.Kind == api.IncidentDeployment && i.Severity == "" && i.Cause == "" && !i.End.IsZero()
}

// joinDeployments makes one incident of a user's successful deployments that follow each other in a project.
func joinDeployments(all []api.Incident) (joined []api.Incident) {
	const maxPause = 2 * time.Minute
	var services []string // of the last incident
	for at, i := range all {
		hasEffects := at+1 < len(all) && all[at+1].CausedBy == i.ID
		if !isSuccessfulDeployment(i) || i.Project == "" || hasEffects {
			joined, services = append(joined, i), nil
			continue
		}
		service := strings.TrimPrefix(i.Object, i.Project+"/")
		if services != nil {
			last := &joined[len(joined)-1]
			if last.Namespace == i.Namespace && last.Project == i.Project && last.User == i.User && i.Start.Sub(last.End) < maxPause && !slices.Contains(services, service) {
				if services = append(services, service); i.End.After(last.End) {
					last.End = i.End
				}
				if last.Title = i.Project; i.Namespace != cluster.DefaultNamespace {
					last.Title += " (namespace " + i.Namespace + ")"
				}
				last.Title += " deployed: " + strings.Join(services, ", ")
				continue
			}
		}
		joined, services = append(joined, i), []string{service}
	}
	return joined
}

// formatSpan returns "02:14 to 02:16", "02:14", or "since 02:14" if end is zero.
func formatSpan(start, end, now time.Time) string {
	from := formatMinute(start, now)
	switch {
	case end.IsZero():
		return "since " + from
	case end.Truncate(time.Minute).Equal(start.Truncate(time.Minute)):
		return from
	}
	return from + " to " + formatMinute(end, start.In(now.Location()))
}

// formatMinute returns a time in the zone of reference, with its date unless that is the same.
func formatMinute(t, reference time.Time) string {
	if t = t.In(reference.Location()); t.Format(time.DateOnly) == reference.Format(time.DateOnly) {
		return t.Format("15:04")
	}
	return t.Format("2006-01-02 15:04")
}
