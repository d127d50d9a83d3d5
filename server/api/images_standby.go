// This file has the internal routes of standby images: the copies of a service's registry images
// on the node that would take over.

package api

import (
	"context"
	"net/url"

	"github.com/cluster/cluster/cluster"
)

var (
	// NodeStandbyImages takes the complete list of StandbyImage that the leader assigns to a node.
	NodeStandbyImages = Route{Method: "PUT", Path: "/v1/client/standby-images", Needs: ActAsServer, Kind: OnNode, Global: true}
	// SelfServiceImage returns a ServiceImageStatus.
	SelfServiceImage = Route{Method: "GET", Path: "/v1/internal/node/{node}/service-image", Needs: ActAsNode, Global: true}
)

// ServiceImage identifies the image of a task.
type ServiceImage struct {
	Namespace, JobID, Group, Task string
	Image                         string // as in the job, before interpolation
}

// StandbyImage is an image that a node must fetch and keep.
type StandbyImage struct {
	ServiceImage
	Source cluster.ID // the node that runs the task; zero if it is too old to send the image
	// Started is when the task last started, in unix nanoseconds. Each start can change the image
	// that a tag refers to.
	Started int64
}

// ImageNeed says whether a node should keep its copy of a ServiceImage.
type ImageNeed string

// The values of ImageNeed.
const (
	ImageUnused   ImageNeed = "unused"
	ImageStopped  ImageNeed = "stopped"  // the service is stopped, or scaled to zero
	ImageSpare    ImageNeed = "spare"    // the service runs, and this is not its standby node
	ImageRequired ImageNeed = "required" // this is the standby node, or the service lacks allocations
)

// ServiceImageStatus describes a ServiceImage for one node.
type ServiceImageStatus struct {
	Allowed bool         // the node has an allocation of the job, or is a standby node of the group
	Holders []cluster.ID // if so, the other ready nodes that may have the image, best first
	Need    ImageNeed
}

// ServiceImageStatus asks, as node, for the status of an image on the subject node.
func (c *Client) ServiceImageStatus(ctx context.Context, node, subject cluster.ID, i ServiceImage) (ServiceImageStatus, error) {
	params := url.Values{"for": {subject.String()}, "of": {i.Namespace}, "job": {i.JobID}, "group": {i.Group}, "task": {i.Task}, "image": {i.Image}}
	out, _, err := read[ServiceImageStatus](ctx, c, SelfServiceImage.URL(node.String()), Query{Params: params})
	return out, err
}
