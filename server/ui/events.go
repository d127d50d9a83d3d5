// This file implements the list of recent events.

package ui

import (
	"context"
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
}

// maxEventAge is how far back events are shown.
const maxEventAge = 24 * time.Hour

// recentEventAge is the period that is tried first, which is enough in a busy cluster.
const recentEventAge = 10 * time.Minute

// recentEvents returns the latest notable events, newest first, of one job or of all jobs and
// nodes.
func (v *pageRequest) recentEvents(ctx context.Context, job string, limit int) []eventRow {
	if all := v.eventsSince(ctx, job, limit, recentEventAge); len(all) == limit {
		return all
	}
	return v.eventsSince(ctx, job, limit, maxEventAge)
}

func (v *pageRequest) eventsSince(ctx context.Context, job string, limit int, since time.Duration) []eventRow {
	q := api.EventsQuery{Topics: []string{api.TopicJob, api.TopicDeployment, api.TopicNode}, Namespace: cluster.AllNamespaces, Since: since, End: true}
	if job != "" {
		q.Topics = []string{api.TopicJob + ":" + job, api.TopicDeployment + ":" + job}
	}
	stream, err := v.EventStream(ctx, q)
	if err != nil {
		return nil // older servers have no event stream
	}
	defer stream.Close()
	var all []eventRow
	formatter := api.EventFormatter{Namespace: cluster.DefaultNamespace}
	for {
		events, err := stream.Next()
		if err != nil {
			break
		}
		for _, e := range events.Events {
			if formatted := formatter.Format(&e); formatted.Notable {
				h := eventRow{At: events.Time.UnixNano(), Subject: formatted.Subject, Link: eventURL(&e), Text: strings.TrimPrefix(formatted.Text, formatted.Subject), Condition: formatted.Condition}
				if n := len(all); n > 0 && all[n-1].Subject == h.Subject && all[n-1].Text == h.Text {
					all = all[:n-1]
				}
				all = append(all, h)
			}
		}
		if len(all) > 10*limit {
			all = slices.Delete(all, 0, len(all)-limit)
		}
	}
	slices.Reverse(all)
	return all[:min(limit, len(all))]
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
