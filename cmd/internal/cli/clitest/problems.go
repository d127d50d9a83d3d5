package clitest

import (
	"encoding/json"
	"net/url"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// problemRoutes returns handlers for the problem list and for notification channels. There are
// problems while a channel named "broken" exists. A channel's Label shows its credentials.
func (f *Cluster) problemRoutes() map[api.Route]func(string, url.Values, []byte) (any, error) {
	channels, broken := []api.Channel{}, false
	return map[api.Route]func(string, url.Values, []byte) (any, error){
		api.ProblemsList: func(string, url.Values, []byte) (any, error) {
			if !broken {
				return api.ProblemList{Problems: []api.Problem{}}, nil
			}
			return api.ProblemList{Hidden: 1, Problems: []api.Problem{
				{ID: "n", Code: api.ProblemNodeDown, Severity: api.SeverityCritical, Title: "Node n2 is down", Detail: "its host is off", Remedy: "Start it", Since: Now.Add(-time.Hour)},
				{Code: api.ProblemJobUnhealthy, Severity: api.SeverityWarning, CausedBy: "n", Title: "Job two\nlines is degraded", Remedy: "See why", Command: "cluster job why web"},
				{Code: api.ProblemNotificationFailed, Severity: api.SeverityWarning, Title: "Notification channel broken is failing", Remedy: "Fix it"},
			}}, nil
		},
		api.IncidentsList: func(_ string, query url.Values, _ []byte) (any, error) {
			list := api.IncidentList{Incidents: []api.Incident{}, CompleteSince: Now.Add(-48 * time.Hour)}
			since, err := time.Parse(time.RFC3339, query.Get("since"))
			for _, i := range incidents() {
				if (i.End.IsZero() || !i.End.Before(since)) && (query.Get("job") == "" || query.Get("job") == i.JobID) {
					list.Incidents = append(list.Incidents, i)
				}
			}
			return list, err
		},
		api.ChannelsList: func(string, url.Values, []byte) (any, error) { return channels, nil },
		api.ChannelWrite: func(name string, _ url.Values, body []byte) (any, error) {
			var request api.ChannelRequest
			err := json.Unmarshal(body, &request)
			credentials, _ := json.Marshal(request.ChannelCredentials)
			c := api.Channel{Name: name, ChannelSettings: request.ChannelSettings, Receiver: "https://receiver.test"}
			if c.Label = string(credentials); name == "broken" {
				broken, c.Error, c.Queued, c.FailingSince, c.NextAttempt = true, "connection refused", 2, Now.Add(-time.Hour), Now.Add(time.Minute)
			}
			channels = append(channels, c)
			return nil, err
		},
		api.ChannelTest: func(name string, _ url.Values, _ []byte) (any, error) {
			if name == "broken" {
				return nil, cluster.Errorf(cluster.CodeRejected, "connection refused")
			}
			return nil, nil
		},
		api.ChannelDelete: func(string, url.Values, []byte) (any, error) { return nil, nil },
	}
}

// incidents returns the incidents of a day. The last ones ended an hour before Now.
func incidents() []api.Incident {
	ago := func(minutes time.Duration) time.Time { return Now.Add(-minutes * time.Minute) }
	deployed := func(service string, minutes time.Duration) api.Incident {
		return api.Incident{ID: service, Kind: api.IncidentDeployment, Start: ago(minutes), End: ago(minutes - 1), Count: 1, User: "user ada", Title: "shop/" + service + " version 1 deployed",
			Object: "shop/" + service, Namespace: "default", Project: "shop", JobID: "shop-" + service, LogsCommand: "cluster job logs shop-" + service}
	}
	return []api.Incident{
		deployed("db", 1400), deployed("cache", 1399), deployed("db", 1398),
		{ID: "n", Kind: api.IncidentProblem, Severity: api.SeverityCritical, Start: ago(1300), End: ago(200), Count: 1, Title: "Node n2 is down", Cause: "its host is off",
			NodeName: "n2", LogsCommand: "journalctl -u cluster"},
		{ID: "f", Kind: api.IncidentFailover, Severity: api.SeverityWarning, Start: ago(1300), End: ago(1300), Count: 1, CausedBy: "n", Title: "two\nlines failed over to node n1", JobID: "two\nlines"},
		{ID: "o", Kind: api.IncidentOOMKill, Severity: api.SeverityCritical, Start: ago(62), End: ago(60), Count: 3, Title: "web down", Cause: "killed at its memory limit of 512 MiB",
			JobID: "web", LogsCommand: "cluster job logs -tail 20 web"},
	}
}
