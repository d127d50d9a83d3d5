package api

import (
	"context"
	"net/url"

	"github.com/cluster/cluster/cluster"
)

// The routes of service rules, the cluster's network policy.
var (
	ServiceRulesList  = Route{Method: "GET", Path: "/v1/service-rules", Needs: ReadJob}
	ServiceRuleWrite  = Route{Method: "PUT", Path: "/v1/service-rules", Needs: SubmitJob, Kind: Write}
	ServiceRuleDelete = Route{Method: "DELETE", Path: "/v1/service-rules", Needs: SubmitJob, Kind: Write}
	// SelfServiceRules returns the rules that a node must enforce.
	SelfServiceRules = Route{Method: "GET", Path: "/v1/internal/node/{node}/service-rules", Needs: ActAsNode, Global: true}
)

func serviceRuleRoutes() []Route {
	return []Route{ServiceRulesList, ServiceRuleWrite, ServiceRuleDelete, SelfServiceRules}
}

// SelfServiceRulesResponse has the rules that a node must enforce.
type SelfServiceRulesResponse struct {
	Epoch uint64 `json:",omitzero"` // indexes of different epochs are not comparable
	Index uint64
	cluster.ServiceRules
}

// ServiceRules lists the rules for the services of one namespace or all.
func (c *Client) ServiceRules(ctx context.Context, q Query) ([]cluster.ServiceRule, Meta, error) {
	return read[[]cluster.ServiceRule](ctx, c, ServiceRulesList.Path, q)
}

// PutServiceRule creates or replaces the rule for a source and destination. It returns warnings
// about surprising effects.
func (c *Client) PutServiceRule(ctx context.Context, rule cluster.ServiceRule) (warnings string, err error) {
	var out *RulesResponse
	if _, err = c.Put(ctx, ServiceRuleWrite.Path, Query{Namespace: rule.Namespace}, rule, &out); err != nil || out == nil {
		return "", err
	}
	return out.Warnings, nil
}

// DeleteServiceRule removes the rule with the same source and destination, whatever its action.
func (c *Client) DeleteServiceRule(ctx context.Context, rule cluster.ServiceRule) error {
	q := Query{Namespace: rule.Namespace, Params: url.Values{"source": {rule.Source}, "source_namespace": {rule.SourceNamespace}, "destination": {rule.Destination}}}
	return c.remove(ctx, ServiceRuleDelete.Path, q)
}

// FollowServiceRules returns the rules that the calling node must enforce. It blocks until they
// change after q.Index. Pass that index's epoch in the epoch parameter.
func (c *Client) FollowServiceRules(ctx context.Context, node cluster.ID, q Query) (*SelfServiceRulesResponse, error) {
	out, _, err := read[*SelfServiceRulesResponse](ctx, c, SelfServiceRules.URL(node.String()), q)
	return out, err
}
