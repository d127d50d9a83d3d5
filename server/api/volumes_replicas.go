// This file defines the routes of replicated volumes.

package api

import (
	"context"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/storage/arbiter"
)

// ReplicatedVolumeCreate is like VolumeCreate. Servers up to 0.3.0 lack it, whereas on that route they
// ignore the ReplicationSpec and create a local volume.
var ReplicatedVolumeCreate = Route{Method: "PUT", Path: "/v1/replicated-volumes", Needs: CreateVolume, Kind: Write}

// ErrNoReplication is the error for servers of a release without replicated volumes.
var ErrNoReplication = cluster.Errorf(cluster.CodeRejected, "a server runs a version without replicated volumes: "+
	"upgrade the cluster with `cluster upgrade`, and run the command again")

// The routes by which operators manage replicas. They return once the request is stored.
var (
	VolumePromote = Route{Method: "PUT", Path: "/v1/volume/host/{volume}/promote", Needs: WriteVolume, Kind: Write}
	VolumeRebuild = Route{Method: "PUT", Path: "/v1/volume/host/{volume}/rebuild", Needs: WriteVolume, Kind: Write}
	VolumeCompare = Route{Method: "PUT", Path: "/v1/volume/host/{volume}/compare", Needs: WriteVolume, Kind: Write}
)

// The routes by which a node reads and changes the records of its replicas.
var (
	SelfReplicas      = Route{Method: "GET", Path: "/v1/internal/node/{node}/replicas", Needs: ActAsNode, Global: true}
	SelfReplicaChange = Route{Method: "PUT", Path: "/v1/internal/node/{node}/replica-change", Needs: ActAsNode, Kind: Write, Global: true}
	SelfReplicaStatus = Route{Method: "PUT", Path: "/v1/internal/node/{node}/replica-status", Needs: ActAsNode, Kind: Write, Global: true}
)

// ReplicaChangeRequest is a node's proposal to change a volume's replication state.
type ReplicaChangeRequest struct {
	VolumeID cluster.ID
	Change   arbiter.Change
}

// ReplicaStatusRequest is a node's report on one of its replicas, which may be retired.
type ReplicaStatusRequest struct {
	VolumeID, ReplicaID cluster.ID
	Status              cluster.ReplicaStatus
}

// PromoteVolume makes the node's replica the volume's only one. Writes that it lacks are lost.
func (c *Client) PromoteVolume(ctx context.Context, id, node cluster.ID) (*VolumeResponse, error) {
	return c.changeVolume(ctx, VolumePromote, id, node)
}

// RebuildVolume replaces the secondary replica with a new one on the node. If node is zero, the
// servers choose one.
func (c *Client) RebuildVolume(ctx context.Context, id, node cluster.ID) (*VolumeResponse, error) {
	return c.changeVolume(ctx, VolumeRebuild, id, node)
}

// CompareVolume requests a comparison of the replicas. It has finished when a replica's
// Status.CompareRequest reaches the response's Replication.CompareRequest.
func (c *Client) CompareVolume(ctx context.Context, id cluster.ID) (*VolumeResponse, error) {
	return c.changeVolume(ctx, VolumeCompare, id, cluster.ID{})
}

func (c *Client) changeVolume(ctx context.Context, route Route, id, node cluster.ID) (*VolumeResponse, error) {
	q, out := Query{}, new(VolumeResponse)
	if !node.IsZero() {
		q = q.with("node_id", node.String())
	}
	_, err := c.Put(ctx, route.URL(id.String()), q, nil, out)
	return out, err
}

// SelfReplicas lists the volumes in which the calling node has a replica or a retired one, and those
// of known that exist, replicated or not. It blocks like other reads, and must not be stale.
func (c *Client) SelfReplicas(ctx context.Context, node cluster.ID, known []cluster.ID, q Query) ([]*cluster.Volume, Meta, error) {
	return read[[]*cluster.Volume](ctx, c, SelfReplicas.URL(node.String()), q.with("volumes", strings.Join(lists.Strings(known), ",")))
}

// ProposeReplicaChange returns the volume exactly as the change left it. The error has CodeConflict
// if the generation has advanced, even by an earlier attempt of the same request.
func (c *Client) ProposeReplicaChange(ctx context.Context, node, volume cluster.ID, change arbiter.Change) (*cluster.Volume, error) {
	out, err := put[VolumeResponse](ctx, c, SelfReplicaChange.URL(node.String()), Query{}, ReplicaChangeRequest{volume, change})
	return out.Volume, err
}

// ReportReplicaStatus stores the status of one of the calling node's replicas. The error has
// CodeNotFound if the volume does not have that replica.
func (c *Client) ReportReplicaStatus(ctx context.Context, node, volume, replica cluster.ID, status cluster.ReplicaStatus) error {
	return c.write(ctx, SelfReplicaStatus.URL(node.String()), Query{}, ReplicaStatusRequest{volume, replica, status})
}
