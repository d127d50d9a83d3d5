package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// SelfDeclaredServices lists the service names in registered jobs, so that a node can resolve them
// before they have allocations.
var SelfDeclaredServices = Route{Method: "GET", Path: "/v1/internal/node/{node}/declared-services", Needs: ActAsNode, Global: true}

func declaredServiceRoutes() []Route { return []Route{SelfDeclaredServices} }

// SelfDeclaredServicesResponse is the response of [SelfDeclaredServices].
type SelfDeclaredServicesResponse struct {
	Epoch uint64 `json:",omitzero"` // indexes of different epochs are not comparable
	Index uint64 // of the last change of any job, namespace or policy
	// Digest identifies the content. The fields below are omitted if the query parameter "digest" has
	// this value.
	Digest  string
	Names   []cluster.ServiceName  `json:",omitempty"` // the services that get a virtual IP
	Scope   *cluster.ServiceScope  `json:",omitempty"`
	Aliases []cluster.NetworkAlias `json:",omitempty"` // the aliases in named networks
	// AliasBlocks are the alias blocks of all groups, those of older jobs first.
	AliasBlocks []cluster.DeclaredAliasBlock `json:",omitempty"`
}

// DeclaredServices returns the service names in registered jobs. It blocks until they may have
// changed since q.Index.
func (c *Client) DeclaredServices(ctx context.Context, node cluster.ID, q Query) (*SelfDeclaredServicesResponse, error) {
	out, _, err := read[*SelfDeclaredServicesResponse](ctx, c, SelfDeclaredServices.URL(node.String()), q)
	if err == nil && out == nil {
		err = cluster.Errorf(cluster.CodeInternal, "list declared services: the response is empty")
	}
	return out, err
}
