// This file implements the list of recent events.

package ui

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// eventRow is a formatted event.
type eventRow struct {
	At        int64 // unix nanoseconds
	Subject   string
	Link      string
	Text      string
	Condition cluster.Condition

	job     cluster.JobKey // zero unless it is about a job or a deployment
	service string         // the job's name in its project, if the event has that
}

// maxEventAge is how far back events are shown.
const maxEventAge = 24 * time.Hour

// changesPerRow is how many state changes are read per wanted row, first and if that is not enough.
// Many changes are not notable, and the second value limits the cost of a page.
var changesPerRow = []int{4, 32}

// recentEvents returns the latest notable events, newest first, of one job or of all jobs and
// nodes.
func (pr *pageRequest) recentEvents(ctx context.Context, job string, limit int) (rows []eventRow) {
	q := api.EventsQuery{Topics: []string{api.TopicJob, api.TopicDeployment, api.TopicNode}, Namespace: cluster.AllNamespaces, Since: maxEventAge, End: true}
	if job != "" {
		q.Topics = []string{api.TopicJob + ":" + job, api.TopicDeployment + ":" + job}
	}
	for _, factor := range changesPerRow {
		q.Last = factor * limit
		changes := pr.readEvents(ctx, q)
		if rows = notableEvents(changes, time.Now()); len(rows) >= limit || len(changes) < q.Last {
			break
		}
	}
	return rows[:min(limit, len(rows))]
}

// readEvents returns the changes that a query selects, or as many as could be read.
func (pr *pageRequest) readEvents(ctx context.Context, q api.EventsQuery) (changes []*api.Events) {
	stream, err := pr.EventStream(ctx, q)
	if err != nil {
		return nil // older servers have no event stream
	}
	defer stream.Close()
	for {
		change, err := stream.Next()
		if err != nil {
			return changes
		}
		changes = append(changes, change)
	}
}

// notableEvents returns the rows for the changes, newest first. A gap in the events, such as a
// restored snapshot, gets a row and hides the events before it, which may no longer apply.
func notableEvents(changes []*api.Events, now time.Time) (rows []eventRow) {
	formatter := api.EventFormatter{Namespace: cluster.DefaultNamespace}
	for i, change := range changes {
		for _, e := range change.Events {
			var gap struct{ Stream api.Missed }
			if e.Topic == api.TopicStream && i > 0 && json.Unmarshal(e.Payload, &gap) == nil {
				at := now // a gap has no time, but changes usually follow it immediately
				if i+1 < len(changes) && !changes[i+1].Time.IsZero() {
					at = changes[i+1].Time
				}
				rows = []eventRow{{At: at.UnixNano(), Subject: gap.Stream.Reason, Condition: cluster.ConditionChanging}}
				formatter = api.EventFormatter{Namespace: cluster.DefaultNamespace}
			}
			formatted := formatter.Format(&e)
			if !formatted.Notable {
				continue
			}
			row := eventRow{At: change.Time.UnixNano(), Subject: formatted.Subject, Link: eventURL(&e), Text: strings.TrimPrefix(formatted.Text, formatted.Subject), Condition: formatted.Condition}
			row.job, row.service = eventJob(&e)
			if n := len(rows); n > 0 && rows[n-1].Subject == row.Subject && rows[n-1].Text == row.Text {
				rows = rows[:n-1]
			}
			rows = append(rows, row)
		}
	}
	slices.Reverse(rows)
	return rows
}

// eventJob returns the job that an event is about, and its name in its project if the event has that.
func eventJob(e *api.Event) (key cluster.JobKey, service string) {
	if e.Topic == api.TopicDeployment && len(e.FilterKeys) > 0 {
		return cluster.JobKey{Namespace: e.Namespace, ID: e.FilterKeys[0]}, ""
	}
	if e.Topic != api.TopicJob {
		return key, ""
	}
	var payload struct{ Job cluster.Job }
	if e.Type == "JobDeregistered" && json.Unmarshal(e.Payload, &payload) == nil && payload.Job.ProjectName() != "" {
		service = payload.Job.DisplayName()
	}
	return cluster.JobKey{Namespace: e.Namespace, ID: e.Key}, service
}

// eventURL returns the page of the event's object, or "".
func eventURL(e *api.Event) string {
	switch {
	case e.Topic == api.TopicJob:
		return jobURL(e.Namespace, e.Key)
	case e.Topic == api.TopicDeployment && len(e.FilterKeys) > 0:
		return jobURL(e.Namespace, e.FilterKeys[0])
	case e.Topic == api.TopicNode && e.Type != "NodeDeregistration":
		return "/ui/clients/" + e.Key
	}
	return ""
}
