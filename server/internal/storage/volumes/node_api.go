// This file sends volume requests to nodes.

package volumes

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// volumeRequestTimeout is how long a node may take to create or delete a volume.
const volumeRequestTimeout = 2 * time.Minute

// NodeAPI implements NodeClient with a function that calls a node's HTTP API as a server.
type NodeAPI func(ctx context.Context, node cluster.ID, method, url string, body []byte, out any) error

// Create implements NodeClient.
func (c NodeAPI) Create(ctx context.Context, node cluster.ID, v *cluster.Volume) (*cluster.Volume, error) {
	created := new(cluster.Volume)
	return created, c.send(ctx, node, http.MethodPut, "", v, created)
}

// Update implements NodeClient.
func (c NodeAPI) Update(ctx context.Context, node cluster.ID, v *cluster.Volume) (*cluster.Volume, error) {
	updated := new(cluster.Volume)
	return updated, c.send(ctx, node, http.MethodPut, "&update=true", v, updated)
}

// Delete implements NodeClient.
func (c NodeAPI) Delete(ctx context.Context, node cluster.ID, v *cluster.Volume) error {
	return c.send(ctx, node, http.MethodDelete, "", v, nil)
}

// Share implements NodeClient.
func (c NodeAPI) Share(ctx context.Context, node cluster.ID, op api.ShareOperation) (identity cluster.ShareIdentity, err error) {
	ctx, cancel := context.WithTimeout(ctx, volumeRequestTimeout)
	defer cancel()
	body, err := json.Marshal(op)
	if err == nil {
		err = c(ctx, node, api.NodeShare.Method, api.NodeShare.Path+"?node_id="+node.String(), body, &identity)
	}
	return identity, err
}

// send decodes the response into out, unless out is nil.
func (c NodeAPI) send(ctx context.Context, node cluster.ID, method, query string, v *cluster.Volume, out any) error {
	ctx, cancel := context.WithTimeout(ctx, volumeRequestTimeout)
	defer cancel()
	body, err := json.Marshal(v)
	if err != nil {
		return err
	}
	url := api.NodeVolumeMake.URL(v.ID.String()) + "?node_id=" + node.String() + query
	return c(ctx, node, method, url, body, out)
}
