package api

import (
	"context"
	"io"
	"net/url"
	"strconv"
)

// The routes that stream the log of the called agent, or of ?node_id or ?server_id.
var (
	AgentMonitor = Route{Method: "GET", Path: "/v1/agent/monitor", Needs: ReadAgent, Kind: OnNode, Global: true}
	NodeMonitor  = Route{Method: "GET", Path: "/v1/client/monitor", Needs: ReadAgent, Kind: OnNode, Global: true} // from servers to the node
)

func monitorRoutes() []Route { return []Route{AgentMonitor, NodeMonitor} }

// MonitorQuery selects the agent and the log format.
type MonitorQuery struct {
	Node   string // a node ID; "" means the called agent
	Server string // alternatively a server's ID or name, or "leader"
	Level  string // the minimum level; "" means INFO
	JSON   bool   // lines are JSON
}

// Monitor reads the log of an agent from now on. The caller closes the body; cancelling ctx ends it
// too.
func (c *Client) Monitor(ctx context.Context, q MonitorQuery) (io.ReadCloser, error) {
	params := url.Values{"plain": {"true"}, "log_json": {strconv.FormatBool(q.JSON)}}
	for name, value := range map[string]string{"node_id": q.Node, "server_id": q.Server, "log_level": q.Level} {
		if value != "" {
			params.Set(name, value)
		}
	}
	return c.Stream(ctx, AgentMonitor.Path, Query{Params: params})
}
