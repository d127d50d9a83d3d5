// This file defines the routes of shared volumes, and of moves between storage classes.

package api

import (
	"context"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// ErrNoSharedVolumes is the error for servers of a release without shared volumes and storage classes.
var ErrNoSharedVolumes = cluster.Errorf(cluster.CodeRejected, "a server runs a version without shared volumes and storage classes: "+
	"upgrade the cluster with `cluster upgrade`, and run the command again")

func needsSharedVolumes(err error) error {
	if isMissingRoute(err) {
		return ErrNoSharedVolumes
	}
	return err
}

// The routes for users.
var (
	// ClassVolumeCreate is like VolumeCreate. Servers up to 0.3.0 lack it, whereas on that route they
	// ignore the class and create a local volume.
	ClassVolumeCreate = Route{Method: "PUT", Path: "/v1/storage/volumes", Needs: CreateVolume, Kind: Write}
	// ShareRegister registers a whole share as a volume. It also needs operator:write.
	ShareRegister = Route{Method: "PUT", Path: "/v1/storage/shares", Needs: RegisterVolume, Kind: Write}
	// VolumeRelease releases the claim of ?node_id. It needs ?force=true if that node is up.
	VolumeRelease = Route{Method: "PUT", Path: "/v1/volume/host/{volume}/release", Needs: WriteVolume, Kind: Write}
	// VolumeCheck has a few nodes try to use a shared volume.
	VolumeCheck = Route{Method: "PUT", Path: "/v1/volume/host/{volume}/check", Needs: WriteVolume, Kind: Write}
	// VolumeClassMove moves the data to ?class, or cancels a move with ?cancel=true.
	VolumeClassMove = Route{Method: "PUT", Path: "/v1/volume/host/{volume}/class", Needs: WriteVolume, Kind: Write}
)

// The routes between servers and nodes.
var (
	SelfShares = Route{Method: "GET", Path: "/v1/internal/node/{node}/shares", Needs: ActAsNode, Global: true}
	SelfShare  = Route{Method: "PUT", Path: "/v1/internal/node/{node}/share", Needs: ActAsNode, Kind: Write, Global: true}
	// NodeShare has the node ?node_id run a ShareOperation.
	NodeShare = Route{Method: "PUT", Path: "/v1/client/share", Needs: ActAsServer, Kind: OnNode, Global: true}
)

func sharedVolumeRoutes() []Route {
	return append(storageClassRoutes(), ClassVolumeCreate, ShareRegister, VolumeRelease, VolumeCheck, VolumeClassMove,
		SelfShares, SelfShare, NodeShare)
}

// ShareRequest is the body of ShareRegister.
type ShareRequest struct {
	Volume *cluster.Volume
	// Credentials replace those of an existing volume. nil keeps them.
	Credentials *ShareCredentials `json:",omitempty"`
}

// RegisterShare makes the whole of v.Share a volume, or updates that volume. Its files are never deleted.
func (c *Client) RegisterShare(ctx context.Context, v *cluster.Volume, credentials *ShareCredentials) (*VolumeResponse, error) {
	out, err := put[VolumeResponse](ctx, c, ShareRegister.Path, Query{Namespace: v.Namespace}, ShareRequest{v, credentials})
	return out, needsSharedVolumes(err)
}

// ReleaseVolume releases a node's claim on a shared volume, and marks its writers as lost. The caller
// vouches that the node cannot write any more.
func (c *Client) ReleaseVolume(ctx context.Context, id, node cluster.ID, force bool) (*VolumeResponse, error) {
	q := Query{}.with("node_id", node.String()).withFlag("force", force)
	return c.changeSharedVolume(ctx, VolumeRelease, id, q)
}

// CheckVolume has a few nodes try to use a shared volume, and returns their results. If all have failed,
// the volume is then reported as lost. Nothing else checks a volume that is not in use.
func (c *Client) CheckVolume(ctx context.Context, id cluster.ID) (results []ShareTestResult, err error) {
	_, err = c.Put(ctx, VolumeCheck.URL(id.String()), Query{}, nil, &results)
	return results, needsSharedVolumes(err)
}

// MoveVolumeToClass starts moving a local or shared volume to the class local, or to a share. node is
// the node of a volume that becomes local, or zero. The move is done once ClassMove is not active.
func (c *Client) MoveVolumeToClass(ctx context.Context, id cluster.ID, class string, node cluster.ID) (*VolumeResponse, error) {
	q := Query{}.with("class", class)
	if !node.IsZero() {
		q = q.with("node_id", node.String())
	}
	return c.changeSharedVolume(ctx, VolumeClassMove, id, q)
}

// CancelClassMove cancels a volume's move to another class, if there is one.
func (c *Client) CancelClassMove(ctx context.Context, id cluster.ID) (*VolumeResponse, error) {
	return c.changeSharedVolume(ctx, VolumeClassMove, id, Query{}.with("cancel", "true"))
}

func (c *Client) changeSharedVolume(ctx context.Context, route Route, id cluster.ID, q Query) (*VolumeResponse, error) {
	out, err := put[VolumeResponse](ctx, c, route.URL(id.String()), q, nil)
	return out, needsSharedVolumes(err)
}

// SelfShareRequest is a node's request about a volume. At most one of its pointers is set. Without
// any, it only reads.
type SelfShareRequest struct {
	VolumeID cluster.ID
	Grant    *ClaimGrant      `json:",omitempty"`
	Lower    *ClaimLowering   `json:",omitempty"`
	Content  *ShareContent    `json:",omitempty"`
	Move     *ClassMoveReport `json:",omitempty"`
	// WantsCredentials requests those of the volume's share, and of the one that it is moving to.
	WantsCredentials bool `json:",omitempty"`
}

// ClaimGrant requests a claim that includes Mode.
type ClaimGrant struct {
	Mode     cluster.ClaimMode
	Watchdog time.Duration `json:",omitempty"` // see cluster.ShareClaim
}

// ClaimLowering reduces the node's claim to Mode, unless it was granted again since Generation. The
// node has flushed its writes.
type ClaimLowering struct {
	Mode       cluster.ClaimMode
	Generation uint64
}

// ShareContent sets the fields of cluster.Sharing with the same names.
type ShareContent struct{ Incomplete, Owned bool }

// ClassMoveReport is the progress of a cluster.ClassMove: a Restart, a Fault, or the phase that an
// Attempt has Done.
type ClassMoveReport struct {
	Restart  bool `json:",omitempty"`
	Attempt  int  `json:",omitempty"`
	ID       cluster.ID
	Fault    string                 `json:",omitempty"`
	Done     cluster.ClassMovePhase `json:",omitempty"`
	HostPath string                 `json:",omitempty"` // of a volume that becomes local
	Identity cluster.ShareIdentity  `json:",omitzero"`  // of the new directory in a share
}

// SelfShareResponse has the volume as the request left it.
type SelfShareResponse struct {
	Volume *cluster.Volume // nil if it does not exist
	// Refusal is why a Grant was not given, or "". With Wait, asking again can succeed.
	Refusal string `json:",omitempty"`
	Wait    bool   `json:",omitempty"`

	Credentials     ShareCredentials `json:",omitzero"`
	MoveCredentials ShareCredentials `json:",omitzero"`
	MoveMarker      string           `json:",omitempty"` // see ShareOperation.Marker
}

// SelfShare sends the calling node's request about a shared or moving volume.
func (c *Client) SelfShare(ctx context.Context, node cluster.ID, req SelfShareRequest) (out SelfShareResponse, err error) {
	_, err = c.Put(ctx, SelfShare.URL(node.String()), Query{}, req, &out)
	return out, err
}

// SelfShares lists the shared or moving volumes that have the calling node as their node or among
// their claims, and those of known that are still shared or moving. It blocks like other reads.
func (c *Client) SelfShares(ctx context.Context, node cluster.ID, known []cluster.ID, q Query) ([]*cluster.Volume, Meta, error) {
	return read[[]*cluster.Volume](ctx, c, SelfShares.URL(node.String()), q.with("volumes", strings.Join(lists.Strings(known), ",")))
}

// FindSelfShare returns the shared volume that an allocation of the calling node requests, or nil.
func (c *Client) FindSelfShare(ctx context.Context, node cluster.ID, namespace, name string) (*cluster.Volume, error) {
	found, _, err := read[[]*cluster.Volume](ctx, c, SelfShares.URL(node.String()), Query{Namespace: namespace}.with("name", name))
	switch {
	case err != nil && !isMissingRoute(err):
		return nil, err
	case len(found) == 0:
		return nil, nil
	}
	return found[0], nil
}

// ShareAction is what a ShareOperation does.
type ShareAction string

// The actions. After an error with CodeRejected, the share is unchanged.
const (
	ShareMark   ShareAction = "mark"   // creates the Marker
	ShareProbe  ShareAction = "probe"  // like ShareCheck, and returns the result
	ShareTest   ShareAction = "test"   // creates and removes a directory
	ShareCreate ShareAction = "create" // creates Directory if it is set, and identifies the volume's data
	ShareDelete ShareAction = "delete" // removes Directory, if its marker has the volume's ID
	ShareWatch  ShareAction = "watch"  // makes the node follow the volume's record
	ShareCheck  ShareAction = "check"  // like ShareWatch, and the node reports whether it reaches the share
)

// ShareOperation is a server's request to a node. The response is a cluster.ShareIdentity.
type ShareOperation struct {
	Action      ShareAction
	Volume      *cluster.Volume  `json:",omitempty"` // nil for ShareMark and ShareTest
	Share       *cluster.Share   `json:",omitempty"`
	Directory   string           `json:",omitempty"`
	Credentials ShareCredentials `json:",omitzero"`
	// Marker is the file that a class has at the top of its share, or "". Without it, the directory may
	// be an empty mount point, so nothing is created there.
	Marker string `json:",omitempty"`
	// MustExist makes ShareDelete refuse a missing directory, whose disk may not be mounted.
	MustExist bool `json:",omitempty"`
}
