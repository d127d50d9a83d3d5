package ui

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/server/api"
)

func jobUpdate(version int) *api.Events {
	return &api.Events{Time: time.Unix(int64(version), 0), Events: []api.Event{
		{Topic: api.TopicJob, Type: "JobRegistered", Key: "web", Payload: fmt.Appendf(nil, `{"Job": {"ID": "web", "Version": %d}}`, version)}}}
}

func TestRestoreHidesEarlierEvents(t *testing.T) {
	gap := func(reason string) *api.Events {
		return &api.Events{Events: []api.Event{{Topic: api.TopicStream, Payload: json.RawMessage(`{"Stream": {"Reason": "` + reason + `"}}`)}}}
	}
	for want, changes := range map[string][]*api.Events{
		"6 job web was updated to version 6; 5 job web was updated to version 5": {gap("too old"), jobUpdate(5), jobUpdate(6)},
		"5 job web was updated to version 5; 5 restored":                         {jobUpdate(4), jobUpdate(5), gap("restored"), jobUpdate(5)},
	} {
		var got []string
		for _, row := range notableEvents(changes, time.Now()) {
			got = append(got, fmt.Sprintf("%d %s%s", row.At/1e9, row.Subject, row.Text))
		}
		if strings.Join(got, "; ") != want {
			t.Errorf("got %q, want %s", got, want)
		}
	}
}

func TestOverviewReadsOnlyNewestEvents(t *testing.T) {
	w := newTestUI(t)
	w.responses["GET "+api.JobsConditions.Path] = []api.JobCondition{}
	w.responses["GET "+api.EventsStream.Path] = jobUpdate(1)
	page := w.get("/ui/").Body.String()
	if query := w.sent["GET "+api.EventsStream.Path]; !strings.Contains(query, "last=48") || !strings.Contains(page, "was updated to version 1") {
		t.Errorf("the query %s gave:\n%s\nwant last=48 and the update event", query, page)
	}
}
