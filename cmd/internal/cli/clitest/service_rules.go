package clitest

import (
	"encoding/json"
	"net/url"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// serviceRuleRoutes returns handlers that store network policy rules and warn about wildcard rules.
func (f *Cluster) serviceRuleRoutes() map[api.Route]func(string, url.Values, []byte) (any, error) {
	rules := []cluster.ServiceRule{}
	return map[api.Route]func(string, url.Values, []byte) (any, error){
		api.ServiceRulesList: func(string, url.Values, []byte) (any, error) { return rules, nil },
		api.ServiceRuleWrite: func(_ string, _ url.Values, body []byte) (any, error) {
			var rule cluster.ServiceRule
			if err := json.Unmarshal(body, &rule); err != nil {
				return nil, err
			}
			rules = rule.Put(rules)
			if rule.Source == cluster.AnyService {
				return api.RulesResponse{Warnings: "tasks in their machine's network may still call"}, nil
			}
			return nil, nil
		},
		api.ServiceRuleDelete: func(_ string, q url.Values, _ []byte) (any, error) {
			rule := cluster.ServiceRule{Namespace: cluster.DefaultNamespace, SourceNamespace: q.Get("source_namespace"), Source: q.Get("source"), Destination: q.Get("destination")}
			if len(rule.Drop(rules)) == len(rules) {
				return nil, cluster.Errorf(cluster.CodeNotFound, "there is none")
			}
			rules = rule.Drop(rules)
			return nil, nil
		},
	}
}
