// This file implements the topic filters of event subscribers.

package events

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// Filter selects events by topic and key. "*" matches any.
type Filter struct{ Topic, Key string }

// ParseFilters parses the values of the topic parameter. No values select all events.
func ParseFilters(requested []string) ([]Filter, error) {
	var all []Filter
	for _, text := range requested {
		name, key, _ := strings.Cut(text, ":")
		if strings.HasPrefix(key, ":") { // a later colon can be part of a job ID
			return nil, cluster.Errorf(cluster.CodeInvalid, "Invalid key value pair for topic %.100q: expected TOPIC or TOPIC:KEY", text)
		}
		one := Filter{Topic: name, Key: key}
		if key == "" {
			one.Key = "*"
		}
		if name != "*" {
			i := slices.IndexFunc(api.Topics, func(t string) bool { return strings.EqualFold(t, name) })
			if i < 0 {
				hint := "valid topics are " + strings.Join(api.Topics, ", ")
				if near := cluster.Nearest(name, api.Topics); near != "" {
					hint = fmt.Sprintf("did you mean %s?", near)
				}
				return nil, cluster.Errorf(cluster.CodeInvalid, "Invalid topic %.100q: %s", name, hint)
			}
			one.Topic = api.Topics[i]
		}
		all = append(all, one)
	}
	return all, nil
}

// Matches reports whether a filter selects the event. Events about the stream itself always match,
// and so does every event if there are no filters.
func (e *Event) Matches(by []Filter) bool {
	if len(by) == 0 || e.Topic == api.TopicStream {
		return true
	}
	return slices.ContainsFunc(by, func(i Filter) bool {
		return (i.Topic == "*" || i.Topic == e.Topic) && (i.Key == "*" || i.Key == e.key || slices.Contains(e.filterKeys, i.Key))
	})
}
