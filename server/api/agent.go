package api

import (
	"context"
	"io"
)

// The routes for the status of agents and servers.
var (
	RegionsList   = Route{Method: "GET", Path: "/v1/regions", Needs: NeedsNothing, Kind: Local, Global: true}
	StatusLeader  = Route{Method: "GET", Path: "/v1/status/leader", Needs: NeedsNothing, Kind: Local, Global: true}
	StatusPeers   = Route{Method: "GET", Path: "/v1/status/peers", Needs: NeedsNothing, Kind: Local, Global: true}
	AgentSelf     = Route{Method: "GET", Path: "/v1/agent/self", Needs: ReadAgent, Kind: Local, Global: true}
	AgentHealth   = Route{Method: "GET", Path: "/v1/agent/health", Needs: NeedsNothing, Kind: Local, Global: true}
	AgentMembers  = Route{Method: "GET", Path: "/v1/agent/members", Needs: ReadAgent, Kind: Local, Global: true}
	MetricsRead   = Route{Method: "GET", Path: "/v1/metrics", Needs: ReadAgent, Kind: Local, Global: true}
	SystemRecount = Route{Method: "PUT", Path: "/v1/system/reconcile/summaries", Needs: WriteOperator, Kind: Write, Global: true}
	SystemGC      = Route{Method: "PUT", Path: "/v1/system/gc", Needs: WriteOperator, Kind: Write, Global: true}
)

func agentRoutes() []Route {
	return []Route{RegionsList, StatusLeader, StatusPeers, AgentSelf, AgentHealth, AgentMembers, MetricsRead, SystemRecount, SystemGC}
}

// Agent describes an agent. The top-level JSON names are lowercase.
type Agent struct {
	// Region, Datacenter, Name, Version{Version,…}, AdvertiseAddrs{HTTP}, …
	Config map[string]any               `json:"config"`
	Member Member                       `json:"member"`
	Stats  map[string]map[string]string `json:"stats"` // by section: nomad, client, raft, runtime
}

// Member is an agent as gossip reports it.
type Member struct {
	Name        string
	Addr        string
	Port        uint16
	Tags        map[string]string // id role region dc build port rpc_addr vsn raft_vsn …
	Status      string            // alive, leaving, left or failed
	ProtocolMin uint8
	ProtocolMax uint8
	ProtocolCur uint8
	DelegateMin uint8
	DelegateMax uint8
	DelegateCur uint8
}

// Members lists the servers that an agent knows.
type Members struct {
	ServerName   string
	ServerRegion string
	ServerDC     string
	Members      []Member
}

// Health is the health of an agent's server and client. A part is nil if the agent lacks it or it
// was not requested.
type Health struct {
	Server *HealthState `json:"server,omitempty"`
	Client *HealthState `json:"client,omitempty"`
}

// HealthState is the health of one part of an agent.
type HealthState struct {
	OK      bool   `json:"ok"`
	Message string `json:"message"`
}

// Metrics are an agent's metrics.
type Metrics struct {
	Timestamp string
	Gauges    []Gauge
	Points    []struct{}
	Counters  []Sample
	Samples   []Sample
}

// Gauge is a metric that can go up and down.
type Gauge struct {
	Name   string
	Value  float64
	Labels map[string]string
}

// Sample summarizes repeated measurements.
type Sample struct {
	Name                              string
	Count                             uint64
	Sum, Min, Max, Mean, Stddev, Rate float64
	Labels                            map[string]string
}

// Leader returns the leader's address, or "" if there is none.
func (c *Client) Leader(ctx context.Context) (string, error) {
	out, _, err := read[string](ctx, c, StatusLeader.Path, Query{})
	return out, err
}

// Peers returns the addresses of the servers.
func (c *Client) Peers(ctx context.Context) ([]string, error) {
	out, _, err := read[[]string](ctx, c, StatusPeers.Path, Query{})
	return out, err
}

// Regions lists the regions.
func (c *Client) Regions(ctx context.Context) ([]string, error) {
	out, _, err := read[[]string](ctx, c, RegionsList.Path, Query{})
	return out, err
}

// AgentSelf returns the agent's configuration and statistics.
func (c *Client) AgentSelf(ctx context.Context) (*Agent, error) {
	out, _, err := read[*Agent](ctx, c, AgentSelf.Path, Query{})
	return out, err
}

// Members lists the servers that the agent knows.
func (c *Client) Members(ctx context.Context) (*Members, error) {
	out, _, err := read[*Members](ctx, c, AgentMembers.Path, Query{})
	return out, err
}

// Health returns the agent's health. An unhealthy agent returns an error that describes the
// problem.
func (c *Client) Health(ctx context.Context) (*Health, error) {
	out, _, err := read[*Health](ctx, c, AgentHealth.Path, Query{})
	return out, err
}

// Metrics returns the agent's metrics.
func (c *Client) Metrics(ctx context.Context) (*Metrics, error) {
	out, _, err := read[*Metrics](ctx, c, MetricsRead.Path, Query{})
	return out, err
}

// MetricsText returns the agent's metrics in the Prometheus text format. The caller closes the
// body.
func (c *Client) MetricsText(ctx context.Context) (io.ReadCloser, error) {
	return c.Stream(ctx, MetricsRead.Path, Query{}.with("format", "prometheus"))
}

// CollectGarbage garbage collects all terminal objects now.
func (c *Client) CollectGarbage(ctx context.Context) error {
	return c.write(ctx, SystemGC.Path, Query{}, nil)
}
