// This file declares the routes that change what a node allows the containers of a namespace.

package api

import (
	"context"
	"encoding/json"
	"net/url"

	"github.com/cluster/cluster/cluster"
)

// The routes of a node's allowances. Nodes publish them as attributes; see cluster.AttributeAllowance.
var (
	NodeAllow    = Route{Method: "PUT", Path: "/v1/client/allowance/{namespace}", Needs: WriteNode, Kind: OnNode, Global: true}
	NodeDisallow = Route{Method: "DELETE", Path: "/v1/client/allowance/{namespace}", Needs: WriteNode, Kind: OnNode, Global: true}
)

// AllowOnNode gives the containers of a namespace permissions on a node: "privileged", "cap=NAME",
// "path=PATH", "read-only-path=PATH" or "macvlan=INTERFACE". It returns all that they then have, as a
// JSON array.
func (c *Client) AllowOnNode(ctx context.Context, node cluster.ID, namespace string, permissions []string) (all json.RawMessage, err error) {
	_, err = c.Put(ctx, NodeAllow.URL(namespace), allowanceQuery(node, permissions), nil, &all)
	return all, explainMissingRoute(err, "allowances")
}

// DisallowOnNode is the inverse of AllowOnNode. Without permissions, it removes all.
func (c *Client) DisallowOnNode(ctx context.Context, node cluster.ID, namespace string, permissions []string) (all json.RawMessage, err error) {
	_, err = c.Delete(ctx, NodeDisallow.URL(namespace), allowanceQuery(node, permissions), &all)
	return all, explainMissingRoute(err, "allowances")
}

func allowanceQuery(node cluster.ID, permissions []string) Query {
	return Query{Params: url.Values{"node_id": {node.String()}, "permission": permissions}}
}
