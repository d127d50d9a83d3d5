package api

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The routes of dynamic host volumes and their claims.
var (
	VolumesList       = Route{Method: "GET", Path: "/v1/volumes", Needs: ReadVolume}
	VolumeCreate      = Route{Method: "PUT", Path: "/v1/volume/host/create", Needs: CreateVolume, Kind: Write}
	VolumePut         = Route{Method: "PUT", Path: "/v1/volume/host", Needs: CreateVolume, Kind: Write} // an alias that some clients use
	VolumeRegister    = Route{Method: "PUT", Path: "/v1/volume/host/register", Needs: RegisterVolume, Kind: Write}
	VolumeRead        = Route{Method: "GET", Path: "/v1/volume/host/{volume}", Needs: ReadVolume}
	VolumeDelete      = Route{Method: "DELETE", Path: "/v1/volume/host/{volume}", Needs: DeleteVolume, Kind: Write}
	VolumeClaimsList  = Route{Method: "GET", Path: "/v1/volumes/claims", Needs: ReadVolume}
	VolumeClaimDelete = Route{Method: "DELETE", Path: "/v1/volumes/claim/{claim}", Needs: DeleteVolume, Kind: Write}
)

func volumeRoutes() []Route {
	return append(sharedVolumeRoutes(), VolumesList, VolumeCreate, ReplicatedVolumeCreate, VolumePut, VolumeRegister, VolumeRead, VolumeDelete, VolumeClaimsList, VolumeClaimDelete,
		VolumeReplace, VolumeCopiesList, VolumeCopyDelete, VolumeCopyAdopt, AnonymousVolumesList, AnonymousVolumeDelete,
		VolumePromote, VolumeRebuild, VolumeCompare, SelfReplicas, SelfReplicaChange, SelfReplicaStatus)
}

// VolumeStub is a volume in a list.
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
	BackupPolicy  *cluster.BackupPolicy `json:",omitempty"` // the volume's own
	CreateIndex   uint64
	CreateTime    int64
	ModifyIndex   uint64
	ModifyTime    int64
	NodeLost      bool `json:",omitempty"` // State is unavailable because the node is down or was removed

	// These are set only for a replicated volume.
	RequestedCapacityMinBytes int64                    `json:",omitempty"`
	ReplicationSpec           *cluster.ReplicationSpec `json:",omitempty"`
	Replication               *cluster.Replication     `json:",omitempty"`

	// These are set only for a shared volume. NodeLost then means that its node cannot reach the share.
	Class      string                 `json:",omitempty"`
	Share      *cluster.Share         `json:",omitempty"`
	Failover   cluster.VolumeFailover `json:",omitempty"`
	Sharing    *cluster.Sharing       `json:",omitempty"`
	AccessMode string                 `json:",omitempty"` // the one that allows the most

	ClassMove *cluster.ClassMove `json:",omitempty"`
}

// StorageClass is as for [cluster.Volume].
func (s VolumeStub) StorageClass() string {
	return (&cluster.Volume{Class: s.Class, Share: s.Share, Replication: s.Replication}).StorageClass()
}

// VolumeView is a volume with the allocations that use it.
type VolumeView struct {
	*cluster.Volume
	Allocations []AllocListStub
	NodeLost    bool `json:",omitempty"` // State is unavailable because the node is down or was removed
	// BackupRecipients are the age public keys of the newest backup, if they are known.
	BackupRecipients []string `json:",omitempty"`
	// BackupSchedule describes the policy that applies and its source, for display.
	BackupSchedule string `json:",omitempty"`
	// Restore is set with NodeLost, except by servers up to 0.3.0. Read it with RestoreAdvice.
	Restore *cluster.RestoreAdvice `json:",omitempty"`
}

// RestoreAdvice returns how to restore a lost volume, with servers of any release. node is the name
// of its node.
func (v *VolumeView) RestoreAdvice(node string, now time.Time) cluster.RestoreAdvice {
	if v.Restore != nil {
		return *v.Restore
	}
	stored := *v.Volume
	stored.State = cluster.VolumeReady
	in := cluster.DiagnosisInput{Now: now, BackupHosts: map[cluster.ID]cluster.BackupHost{v.ID: {Recipients: v.BackupRecipients}}}
	advice := in.AdviseRestore(&stored)
	advice.Cause = "its node " + node + " is down or was removed"
	return advice
}

// VolumeRequest creates or registers a volume.
type VolumeRequest struct {
	Volume         *cluster.Volume
	PolicyOverride bool // accepted and ignored
}

// VolumeResponse has the current volume and any warnings.
type VolumeResponse struct {
	Volume   *cluster.Volume
	Warnings string
}

// Volumes lists the created and registered volumes.
func (c *Client) Volumes(ctx context.Context, q Query) ([]VolumeStub, Meta, error) {
	return read[[]VolumeStub](ctx, c, VolumesList.Path, q.with("type", "host"))
}

// Volume reads a volume.
func (c *Client) Volume(ctx context.Context, id cluster.ID, q Query) (*VolumeView, Meta, error) {
	return read[*VolumeView](ctx, c, VolumeRead.URL(id.String()), q)
}

// CreateVolume creates a volume in its class, or in the default class. An existing volume with the same name, and node if one
// is given, is not an error: an interrupted creation is completed, and changed settings are applied
// or rejected with CodeInvalid.
func (c *Client) CreateVolume(ctx context.Context, v *cluster.Volume) (*VolumeResponse, error) {
	if v.Share != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "create volume %q: a share is registered, not created: use RegisterShare", v.Name)
	}
	if v.Class != "" && v.Class != cluster.ClassLocal || v.Failover != "" {
		out, err := c.putVolume(ctx, ClassVolumeCreate, v)
		return out, needsSharedVolumes(err)
	}
	if v.ReplicationSpec == nil || v.ReplicationSpec.Replicas == 1 {
		return c.putVolume(ctx, VolumeCreate, v)
	}
	out, err := c.putVolume(ctx, ReplicatedVolumeCreate, v)
	if isMissingRoute(err) {
		err = ErrNoReplication
	}
	return out, err
}

// RegisterVolume registers the node's existing directory v.HostPath as a volume.
func (c *Client) RegisterVolume(ctx context.Context, v *cluster.Volume) (*VolumeResponse, error) {
	return c.putVolume(ctx, VolumeRegister, v)
}

func (c *Client) putVolume(ctx context.Context, route Route, v *cluster.Volume) (*VolumeResponse, error) {
	return put[VolumeResponse](ctx, c, route.Path, Query{Namespace: v.Namespace}, VolumeRequest{Volume: v})
}

// DeleteVolume deletes a volume and its data. With force, it is removed from the state without
// contacting its node, and the data stays.
func (c *Client) DeleteVolume(ctx context.Context, id cluster.ID, force bool) error {
	q := Query{}.withFlag("force", force)
	return c.remove(ctx, VolumeDelete.URL(id.String()), q)
}

// VolumeClaims lists the claims that bind allocations to volumes.
func (c *Client) VolumeClaims(ctx context.Context, q Query) ([]cluster.VolumeClaim, Meta, error) {
	return read[[]cluster.VolumeClaim](ctx, c, VolumeClaimsList.Path, q)
}

// DeleteVolumeClaim releases a claim, so that the next allocation may use any volume with that
// name.
func (c *Client) DeleteVolumeClaim(ctx context.Context, id cluster.ID) error {
	return c.remove(ctx, VolumeClaimDelete.URL(id.String()), Query{})
}
