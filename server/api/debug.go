package api

// The routes that describe the host and profile the process of the called agent, or of ?node_id or
// ?server_id. Servers forward the first two to the node as the other two.
var (
	AgentHost    = Route{Method: "GET", Path: "/v1/agent/host", Needs: ManageAccess, Kind: OnNode, Global: true}
	AgentProfile = Route{Method: "GET", Path: "/v1/agent/pprof/{profile}", Needs: ManageAccess, Kind: OnNode, Global: true}
	NodeHost     = Route{Method: "GET", Path: "/v1/client/host", Needs: ManageAccess, Kind: OnNode, Global: true}
	NodeProfile  = Route{Method: "GET", Path: "/v1/client/pprof/{profile}", Needs: ManageAccess, Kind: OnNode, Global: true}
)

func debugRoutes() []Route { return []Route{AgentHost, AgentProfile, NodeHost, NodeProfile} }

// HostResponse describes the host of an agent.
type HostResponse struct {
	AgentID  string
	HostData *HostData
}

// HostData is what a bug report needs to know about a host.
type HostData struct {
	OS          string
	Network     []map[string]string // one entry for each address of an interface
	ResolvConf  string
	Hosts       string
	Environment map[string]string // of the agent; most values are redacted
	Disk        map[string]DiskUsage
}

// DiskUsage is the size and usage of a mounted file system.
type DiskUsage struct{ DiskMB, UsedMB int64 }
