package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes of nodes.
var (
	NodesList       = Route{Method: "GET", Path: "/v1/nodes", Needs: ReadNode, Global: true}
	NodeRead        = Route{Method: "GET", Path: "/v1/node/{node}", Needs: ReadNode, Global: true}
	NodeAllocsList  = Route{Method: "GET", Path: "/v1/node/{node}/allocations", Needs: ReadNode, Global: true}
	NodeEligibility = Route{Method: "PUT", Path: "/v1/node/{node}/eligibility", Needs: WriteNode, Kind: Write, Global: true}
	NodeStats       = Route{Method: "GET", Path: "/v1/client/stats", Needs: ReadNode, Kind: OnNode, Global: true}
	NodeHistory     = Route{Method: "GET", Path: "/v1/client/history", Needs: ReadNode, Kind: OnNode, Global: true}
	NodeMetaRead    = Route{Method: "GET", Path: "/v1/client/metadata", Needs: ReadNode, Kind: OnNode, Global: true}
	NodeMetaApply   = Route{Method: "PUT", Path: "/v1/client/metadata", Needs: WriteNode, Kind: OnNode, Global: true}
	NodeGC          = Route{Method: Any, Path: "/v1/client/gc", Needs: WriteNode, Kind: OnNode, Global: true}
)

// The routes that only a node's own agent may call, for itself.
var (
	SelfRegister = Route{Method: "PUT", Path: "/v1/internal/node/{node}/register", Needs: ActAsNode, Kind: Write, Global: true}
	SelfAllocs   = Route{Method: "GET", Path: "/v1/internal/node/{node}/allocations", Needs: ActAsNode, Global: true}
	SelfReport   = Route{Method: "PUT", Path: "/v1/internal/node/{node}/report", Needs: ActAsNode, Kind: Write, Global: true}
)

func nodeRoutes() []Route {
	return []Route{NodesList, NodesLoads, NodeRead, NodeAllocsList, NodeEligibility, NodeStats, NodeHistory, NodeMetaRead, NodeMetaApply, NodeAllow, NodeDisallow, NodeGC, SelfRegister, SelfAllocs, SelfReport, SelfLookups, SelfRestartSlot, SelfPreviousAllocs}
}

// NodeListStub is a node in a list.
type NodeListStub struct {
	Address               string
	ID                    cluster.ID
	Attributes            map[string]string `json:",omitempty"` // with ?os=true
	Datacenter            string
	Name                  string
	NodePool              string
	NodeClass             string
	Version               string `json:"ClusterVersion"` // of the node's binary
	NomadVersion          string `json:"Version"`        // the version of Nomad that it is compatible with
	Drain                 bool
	SchedulingEligibility string
	Status                string
	StatusDescription     string
	Impediment            string
	MissingCgroups        []string `json:",omitempty"` // see cluster.AttributeMissingCgroups
	FirewallWarning       string   `json:",omitempty"` // see cluster.AttributeFirewallWarning
	RebootRequired        bool     `json:",omitempty"` // see cluster.AttributeRebootRequired
	Drivers               map[string]cluster.DriverState
	HostVolumes           map[string]struct{}           `json:"-"` // always nil; kept for source compatibility
	Volumes               map[string]cluster.HostVolume `json:"HostVolumes"`
	NodeResources         *cluster.NodeResources        `json:",omitempty"` // with ?resources=true
	ReservedResources     *cluster.NodeReserved         `json:",omitempty"` // with ?resources=true
	LastDrain             *cluster.LastDrain
	CreateIndex           uint64
	ModifyIndex           uint64
}

// NodeView is a cluster.Node with the extra fields that Nomad clients expect.
type NodeView struct {
	*cluster.Node
	SecretID                             string
	CgroupParent                         string
	Links                                map[string]string
	Drain                                bool
	HostVolumes                          *struct{}                     `json:"-"` // always nil; kept for source compatibility
	Volumes                              map[string]cluster.HostVolume `json:"HostVolumes"`
	CSIControllerPlugins, CSINodePlugins *struct{}
	HostNetworks                         *struct{}                      `json:"-"` // nil, likewise
	Networks                             map[string]cluster.HostNetwork `json:"HostNetworks"`
	NodeMaxAllocs                        int
	LastMissedHeartbeatIndex             uint64
	LastAllocUpdateIndex                 uint64
}

// NodeEligibilityRequest sets whether a node is eligible for scheduling.
type NodeEligibilityRequest struct {
	NodeID      cluster.ID
	Eligibility string // cluster.NodeEligible or cluster.NodeIneligible
}

// NodeUpdateResponse is the response of a node update.
type NodeUpdateResponse struct {
	NodeModifyIndex uint64
	EvalIDs         []cluster.ID
	EvalCreateIndex uint64
	Meta
}

// Nodes lists nodes.
func (c *Client) Nodes(ctx context.Context, q Query) ([]NodeListStub, Meta, error) {
	return c.readNodeList(ctx, NodesList.Path, q)
}

func (c *Client) readNodeList(ctx context.Context, path string, q Query) ([]NodeListStub, Meta, error) {
	list, meta, err := read[[]NodeListStub](ctx, c, path, q)
	for i := range list {
		if n := &list[i]; n.Version == "" { // servers up to 0.2.0 send the binary's version under Nomad's key
			n.Version, n.NomadVersion = n.NomadVersion, ""
		}
	}
	return list, meta, err
}

// ViewOf returns the API form of a node.
func ViewOf(n *cluster.Node) NodeView {
	shown := *n
	shown.NodeResources.Networks = n.DefaultNetworks()
	if devices := n.Devices(); len(devices) > 0 {
		shown.NodeResources.Devices = cluster.NodeDevices(devices)
	}
	n = &shown
	return NodeView{Node: n, Drain: n.DrainStrategy != nil, Volumes: n.HostVolumes(), Networks: n.HostNetworks()}
}

// Node reads a node.
func (c *Client) Node(ctx context.Context, id cluster.ID, q Query) (*cluster.Node, Meta, error) {
	return read[*cluster.Node](ctx, c, NodeRead.URL(id.String()), q)
}

// NodeAllocations lists a node's allocations in full.
func (c *Client) NodeAllocations(ctx context.Context, id cluster.ID, q Query) ([]*cluster.Allocation, Meta, error) {
	return read[[]*cluster.Allocation](ctx, c, NodeAllocsList.URL(id.String()), q)
}

// SetNodeEligibility sets whether a node is eligible for scheduling.
func (c *Client) SetNodeEligibility(ctx context.Context, id cluster.ID, eligible bool) (*NodeUpdateResponse, error) {
	req := NodeEligibilityRequest{NodeID: id, Eligibility: cluster.NodeIneligible}
	if eligible {
		req.Eligibility = cluster.NodeEligible
	}
	return put[NodeUpdateResponse](ctx, c, NodeEligibility.URL(id.String()), Query{}, req)
}

// NodeStats returns a node's current resource usage.
func (c *Client) NodeStats(ctx context.Context, id cluster.ID) (*cluster.HostStats, error) {
	out, _, err := read[*cluster.HostStats](ctx, c, NodeStats.Path, Query{}.with("node_id", id.String()))
	return out, err
}

// NodeHistory returns a node's resource usage over the last hours.
func (c *Client) NodeHistory(ctx context.Context, id cluster.ID) (*cluster.History, error) {
	out, _, err := read[*cluster.History](ctx, c, NodeHistory.Path, Query{}.with("node_id", id.String()))
	return out, err
}

// NodeMeta returns a node's metadata.
func (c *Client) NodeMeta(ctx context.Context, id cluster.ID) (*cluster.NodeMeta, error) {
	out, _, err := read[*cluster.NodeMeta](ctx, c, NodeMetaRead.Path, Query{}.with("node_id", id.String()))
	return out, err
}

// ApplyNodeMeta updates a node's metadata and returns the result. A nil value deletes its key.
func (c *Client) ApplyNodeMeta(ctx context.Context, id cluster.ID, change map[string]*string) (*cluster.NodeMeta, error) {
	return put[cluster.NodeMeta](ctx, c, NodeMetaApply.Path, Query{}.with("node_id", id.String()), cluster.NodeMetaRequest{NodeID: id.String(), Meta: change})
}

// SelfRegisterRequest registers a node, at its start and whenever its description changes.
type SelfRegisterRequest struct {
	Node  *cluster.Node
	Order RequestOrder `json:",omitzero"`
}

// RequestOrder numbers the requests in which a node describes its state. The leader refuses one that
// arrives after a newer one. Older servers ignore it.
type RequestOrder struct {
	Process string // random, and new at each start of the agent
	Number  uint64
}

// SelfRegisterResponse has the node's status on the servers.
type SelfRegisterResponse struct{ Status string }

// SelfAllocsResponse lists the IDs of all of a node's allocations, and in full those that servers
// changed after the request's index.
type SelfAllocsResponse struct {
	Epoch   uint64 `json:",omitzero"` // indexes of different epochs are not comparable
	Index   uint64
	IDs     []cluster.ID
	Changed []*cluster.Allocation
	// those of Changed that are prepared but not started; see cluster.Allocation.IsPrestaged
	Standby []cluster.ID `json:",omitempty"`
	// the node gets no new allocations; older servers do not report it
	Ineligible bool `json:",omitempty"`
	// the cluster's ingress settings; if they are missing, as from older servers, a node keeps those that it has
	Ingress *IngressSettings `json:",omitempty"`
}

// SelfReportRequest has a node's allocation updates.
type SelfReportRequest struct {
	Allocs []cluster.AllocUpdate
	Order  RequestOrder `json:",omitzero"`
}

// RegisterSelf registers the calling node.
func (c *Client) RegisterSelf(ctx context.Context, node *cluster.Node) (*SelfRegisterResponse, error) {
	return put[SelfRegisterResponse](ctx, c, SelfRegister.URL(node.ID.String()), Query{}, SelfRegisterRequest{Node: node})
}

// OwnAllocations returns the calling node's allocations. It blocks until servers change one after
// q.Index, up to which the node must be up to date; 0 returns everything at once. The node's own
// reports do not wake it. Pass that index's epoch in the epoch parameter: if the epoch has changed,
// everything is returned at once.
func (c *Client) OwnAllocations(ctx context.Context, node cluster.ID, q Query) (*SelfAllocsResponse, error) {
	return c.OwnAllocationsWith(ctx, node, q, unmarshalJob)
}

// Report sends the calling node's allocation updates. It returns once they are committed.
func (c *Client) Report(ctx context.Context, node cluster.ID, updates []cluster.AllocUpdate) error {
	return c.write(ctx, SelfReport.URL(node.String()), Query{}, SelfReportRequest{Allocs: updates})
}
