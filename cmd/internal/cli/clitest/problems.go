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
