// This file defines the route that resolves an image name on a node.

package api

import (
	"context"
	"net/url"
	"time"

	"github.com/cluster/cluster/cluster"
)

// ImageResolve resolves the name ?image as a task on the node ?node_id would. It downloads no
// layers. A pushed image is resolved by a node that stores it.
var ImageResolve = Route{Method: "GET", Path: "/v1/client/image-resolve", Needs: SubmitJob, Kind: OnNode}

// ResolvedImage describes the image that a name currently refers to.
type ResolvedImage struct {
	// Digest is that of the name's index or manifest, for use as NAME:TAG@DIGEST. It is "" if only the
	// node has the image. For a pushed image it is the image ID, which cannot be part of a name.
	Digest string
	Pushed bool
	// These are from the image's configuration. Volumes and ports, such as "80/tcp", are sorted. All
	// are empty if only the node's Docker Engine reaches the registry and it has not pulled the image.
	Entrypoint, Cmd, Volumes, ExposedPorts []string
	// EnvNames has the sorted names of its environment variables. Nodes up to 0.3.0 omit it.
	EnvNames []string `json:",omitempty"`
}

// resolveImageTimeout is longer than the time that a node allows itself.
const resolveImageTimeout = 20 * time.Second

// ResolveImage resolves an image name as a task of the namespace on that node would. The error has
// CodeNotFound only if the image does not exist or the registry denies access, and CodeUnavailable
// if the node or the registry is unreachable.
func (c *Client) ResolveImage(ctx context.Context, node cluster.ID, namespace, name string) (*ResolvedImage, error) {
	return c.ResolveImageWith(ctx, node, namespace, name, nil)
}

// ResolveImageWith is like ResolveImage, for a task with its own credentials. auth may be nil. Nodes up
// to 0.4.0 ignore it.
func (c *Client) ResolveImageWith(ctx context.Context, node cluster.ID, namespace, name string, auth *RegistryCredentials) (*ResolvedImage, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, resolveImageTimeout,
		cluster.Errorf(cluster.CodeUnavailable, "resolve image %q: node %s did not respond within %v", name, node.Short(), resolveImageTimeout))
	defer cancel()
	q := Query{Namespace: namespace, Params: url.Values{"node_id": {node.String()}, "image": {name}}, registryAuth: auth}
	out, _, err := read[*ResolvedImage](ctx, c, ImageResolve.Path, q)
	reachedNode := cluster.ReasonOf(err) == cluster.ErrorImageUnresolved || cluster.ReasonOf(err) == cluster.ErrorLoginRejected
	if cluster.CodeOf(err) == cluster.CodeNotFound && !reachedNode { // the node or the route is missing
		return nil, cluster.Errorf(cluster.CodeRejected, "resolve image %q on node %s: %v: check that the node exists, and that it and the servers are up to date", name, node.Short(), err)
	}
	return out, err
}
