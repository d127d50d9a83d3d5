package api

import (
	"context"
	"net/url"
	"strconv"
)

// Nomad's routes for the servers that an agent knows, and for managing gossip keys by hand.
var (
	AgentServersRead  = Route{Method: "GET", Path: "/v1/agent/servers", Needs: ReadAgent, Kind: Local, Global: true}
	AgentServersWrite = Route{Method: "PUT", Path: "/v1/agent/servers", Needs: WriteOperator, Kind: Local, Global: true}
	AgentForceLeave   = Route{Method: "PUT", Path: "/v1/agent/force-leave", Needs: Trust, Kind: Write, Global: true}

	// Listing needs Trust because it reveals the keys, which that capability can also obtain by
	// joining a node.
	GossipKeysList   = Route{Method: "GET", Path: "/v1/agent/keyring/list", Needs: Trust, Global: true}
	GossipKeyInstall = Route{Method: "PUT", Path: "/v1/agent/keyring/install", Needs: Trust, Kind: Write, Global: true}
	GossipKeyUse     = Route{Method: "PUT", Path: "/v1/agent/keyring/use", Needs: Trust, Kind: Write, Global: true}
	GossipKeyRemove  = Route{Method: "PUT", Path: "/v1/agent/keyring/remove", Needs: Trust, Kind: Write, Global: true}
)

func gossipRoutes() []Route {
	return []Route{AgentServersRead, AgentServersWrite, AgentForceLeave, GossipKeysList, GossipKeyInstall, GossipKeyUse, GossipKeyRemove}
}

// GossipKeyRequest names a gossip key.
type GossipKeyRequest struct {
	Key string // base64
}

// GossipKeys is the gossip keyring with its secrets.
type GossipKeys struct {
	Keys     map[string]int    // each key in base64, and the number of live nodes that have confirmed it
	NumNodes int               // live nodes
	Messages map[string]string // by the name of each node that has not confirmed the keyring
}

// Servers returns the RPC addresses of the servers that the agent knows.
func (c *Client) Servers(ctx context.Context) ([]string, error) {
	out, _, err := read[[]string](ctx, c, AgentServersRead.Path, Query{})
	return out, err
}

// AddServers makes the agent reconnect through the servers at these RPC addresses.
func (c *Client) AddServers(ctx context.Context, addresses []string) error {
	return c.write(ctx, AgentServersWrite.Path, Query{Params: url.Values{"address": addresses}}, nil)
}

// ForceLeave removes a failed server, given by name or ID, from Raft. prune also revokes its
// membership.
func (c *Client) ForceLeave(ctx context.Context, server string, prune bool) error {
	return c.write(ctx, AgentForceLeave.Path, Query{}.with("node", server).with("prune", strconv.FormatBool(prune)), nil)
}
