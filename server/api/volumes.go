package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes of volumes that the cluster makes on nodes, and of the claims that instances have on volumes.
var (
	VolumesList       = Route{Method: "GET", Path: "/v1/volumes", Needs: ReadVolume}
	VolumeCreate      = Route{Method: "PUT", Path: "/v1/volume/host/create", Needs: CreateVolume, Kind: Write}
	VolumePut         = Route{Method: "PUT", Path: "/v1/volume/host", Needs: CreateVolume, Kind: Write} // the same, as some clients ask
	VolumeRegister    = Route{Method: "PUT", Path: "/v1/volume/host/register", Needs: RegisterVolume, Kind: Write}
	VolumeRead        = Route{Method: "GET", Path: "/v1/volume/host/{volume}", Needs: ReadVolume}
	VolumeDelete      = Route{Method: "DELETE", Path: "/v1/volume/host/{volume}", Needs: DeleteVolume, Kind: Write}
	VolumeClaimsList  = Route{Method: "GET", Path: "/v1/volumes/claims", Needs: ReadVolume}
	VolumeClaimDelete = Route{Method: "DELETE", Path: "/v1/volumes/claim/{claim}", Needs: DeleteVolume, Kind: Write}
)

func volumeRoutes() []Route {
	return []Route{VolumesList, VolumeCreate, VolumePut, VolumeRegister, VolumeRead, VolumeDelete, VolumeClaimsList, VolumeClaimDelete,
		VolumeReplace, VolumeCopiesList, VolumeCopyDelete, VolumeCopyAdopt}
}

// VolumeStub is a volume as lists show it.
type VolumeStub struct {
	Namespace     string
	ID            cluster.ID
	Name          string
	PluginID      string
	NodePool      string
	NodeID        cluster.ID
	CapacityBytes int64
	State         cluster.VolumeState
	Backup        *cluster.VolumeBackup `json:",omitempty"`
	CreateIndex   uint64
	CreateTime    int64
	ModifyIndex   uint64
	ModifyTime    int64
	NodeLost      bool `json:",omitempty"` // State is unavailable because the node is down or was removed
}

// VolumeView is a volume with the allocations that have it.
type VolumeView struct {
	*cluster.Volume
	Allocations []AllocListStub
	NodeLost    bool `json:",omitempty"` // State is unavailable because the node is down or was removed
}

// VolumeRequest asks for a volume.
type VolumeRequest struct {
	Volume         *cluster.Volume
	PolicyOverride bool // means nothing here; clients send it
}

// VolumeResponse has the volume as it is now, and what is to be said of it.
type VolumeResponse struct {
	Volume   *cluster.Volume
	Warnings string
}

// Volumes lists the volumes that the cluster made or was told of.
func (c *Client) Volumes(ctx context.Context, q Query) ([]VolumeStub, Meta, error) {
	return read[[]VolumeStub](ctx, c, VolumesList.Path, q.with("type", "host"))
}

// Volume reads a volume.
func (c *Client) Volume(ctx context.Context, id cluster.ID, q Query) (*VolumeView, Meta, error) {
	return read[*VolumeView](ctx, c, VolumeRead.URL(id.String()), q)
}

// CreateVolume has a node make a volume. One that is there already, by its name and, if it is given, its node, is no error: what was left half done is
// done, and settings that differ are updated or refused with CodeInvalid.
func (c *Client) CreateVolume(ctx context.Context, v *cluster.Volume) (*VolumeResponse, error) {
	return c.putVolume(ctx, VolumeCreate, v)
}

// RegisterVolume makes a volume of the folder HostPath, which is on the node already.
func (c *Client) RegisterVolume(ctx context.Context, v *cluster.Volume) (*VolumeResponse, error) {
	return c.putVolume(ctx, VolumeRegister, v)
}

func (c *Client) putVolume(ctx context.Context, route Route, v *cluster.Volume) (*VolumeResponse, error) {
	out := new(VolumeResponse)
	_, err := c.Put(ctx, route.Path, Query{Namespace: v.Namespace}, VolumeRequest{Volume: v}, out)
	return out, err
}

// DeleteVolume removes a volume with its data. With force it is forgotten though its node does not answer: what is there stays.
func (c *Client) DeleteVolume(ctx context.Context, id cluster.ID, force bool) error {
	q := Query{}
	if force {
		q = q.with("force", "true")
	}
	_, err := c.Delete(ctx, VolumeDelete.URL(id.String()), q, nil)
	return err
}

// VolumeClaims lists which instances are bound to which data.
func (c *Client) VolumeClaims(ctx context.Context, q Query) ([]cluster.VolumeClaim, Meta, error) {
	return read[[]cluster.VolumeClaim](ctx, c, VolumeClaimsList.Path, q)
}

// DeleteVolumeClaim frees an instance from the data that it is bound to: the next one may begin on any of that name.
func (c *Client) DeleteVolumeClaim(ctx context.Context, id cluster.ID) error {
	_, err := c.Delete(ctx, VolumeClaimDelete.URL(id.String()), Query{}, nil)
	return err
}
