// This file implements image builds: batch jobs that build an image from a Dockerfile on a node.

package api

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/coder/websocket"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api/internal/wsrelay"
)

// The routes of image builds. Callers that may push an image may build it. All but the first take
// ?job, which must be a build job of the image's repository.
var (
	ImageBuildCreate = Route{Method: "PUT", Path: "/v1/image-build/{image}", Needs: SubmitJob, Kind: Write}
	ImageBuildRead   = Route{Method: "GET", Path: "/v1/image-build/{image}", Needs: SubmitJob}
	ImageBuildDelete = Route{Method: "DELETE", Path: "/v1/image-build/{image}", Needs: SubmitJob, Kind: Write}
	// ImageBuildAttach is a WebSocket. ?alloc is an allocation of the job.
	ImageBuildAttach = Route{Method: "GET", Path: "/v1/client/image-build/{image}", Needs: SubmitJob, Kind: OnNode}
)

// StatusNoBuildNode is the HTTP status of ImageBuildCreate if no node can run the build.
const StatusNoBuildNode = http.StatusUnprocessableEntity

// ImageBuildRequest describes where and with which limits a build runs. Zero values are defaults.
type ImageBuildRequest struct {
	Architecture          string // as in GOARCH; "" lets the server choose
	NodePool, NetworkMode string
	CPU                   int // MHz to reserve
	CPULimit              int // percent of one core
	MemoryMB, DiskMB      int
	Timeout               time.Duration
	// MemoryMaxMB is the memory limit, of which only MemoryMB is reserved.
	MemoryMaxMB int `json:",omitempty"`
}

// ImageBuild is the status of a build job.
type ImageBuild struct {
	JobID           string
	Architecture    string
	AllocID, NodeID cluster.ID // zero until the build is placed
	NodeName        string
	// Pending is why the build is not placed. It is "" until the scheduler has tried.
	Pending string
	// Ended is why the build no longer runs: its allocation is terminal, stopped or lost, its node
	// is down or disconnected, or the job is gone. It is "" until then.
	Ended string
	// MemoryMaxMB repeats that of the request in the response to it. Older servers ignore the limit.
	MemoryMaxMB int `json:",omitempty"`
}

// cannotBuildError marks the errors for which CannotBuild is true.
type cannotBuildError struct{ error }

func (e cannotBuildError) Unwrap() error { return e.error }

// CannotBuild reports whether an error of CreateImageBuild means that the cluster lacks the means to
// build: no node is able to, or the servers are too old.
func CannotBuild(err error) bool { return errors.As(err, new(cannotBuildError)) }

// CreateImageBuild registers a job that builds the image with the fully qualified name. Wait for its
// placement with ImageBuild, attach to it, and finally delete it.
func (c *Client) CreateImageBuild(ctx context.Context, namespace, name string, req ImageBuildRequest) (*ImageBuild, error) {
	var out ImageBuild
	_, err := c.Put(ctx, ImageBuildCreate.URL(name), Query{Namespace: namespace}, req, &out)
	if err == nil {
		return &out, nil
	}
	var response *responseText
	if explained := explainMissingRoute(err, "image builds"); explained != err || errors.As(err, &response) && response.status == StatusNoBuildNode {
		return nil, cannotBuildError{explained}
	}
	return nil, err
}

// ImageBuild returns the status of a build job. It supports blocking queries.
func (c *Client) ImageBuild(ctx context.Context, name, jobID string, q Query) (*ImageBuild, Meta, error) {
	out, meta, err := read[*ImageBuild](ctx, c, ImageBuildRead.URL(name), q.with("job", jobID))
	return out, meta, explainMissingRoute(err, "image builds")
}

// DeleteImageBuild stops and purges a build job. A missing job is not an error.
func (c *Client) DeleteImageBuild(ctx context.Context, namespace, name, jobID string) error {
	_, err := c.Delete(ctx, ImageBuildDelete.URL(name), Query{Namespace: namespace}.with("job", jobID), nil)
	return explainMissingRoute(err, "image builds")
}

// AttachImageBuild opens a reliable byte stream to the task of a placed build. The stream lives
// until either end closes it, the other end is silent for a minute, or ctx is done. Read returns
// io.EOF only after all data of an end that has called Close. The caller must call Close, which
// waits until the written data has arrived.
func (c *Client) AttachImageBuild(ctx context.Context, namespace, name string, build *ImageBuild) (io.ReadWriteCloser, error) {
	q := Query{Namespace: namespace}.with("job", build.JobID).with("alloc", build.AllocID.String())
	ws, err := c.dialWebSocket(ctx, ImageBuildAttach.URL(name), q)
	if err != nil {
		return nil, explainMissingRoute(err, "image builds")
	}
	return wsrelay.NewStream(ctx, ws), nil
}

// ServeImageBuild is the node's side of ImageBuildAttach. It returns an error, and has written
// nothing, if the request is not a WebSocket. Otherwise it calls serve, and then closes the stream.
// The context of serve is done when the stream has ended. The caller must have authorized the
// request and checked its origin.
func ServeImageBuild(w http.ResponseWriter, r *http.Request, serve func(ctx context.Context, stream io.ReadWriteCloser)) error {
	if !strings.EqualFold(r.Header.Get("Upgrade"), "websocket") {
		return cluster.Errorf(cluster.CodeInvalid, "this route requires a WebSocket connection: use `cluster image build`")
	}
	if ws, err := websocket.Accept(w, r, &websocket.AcceptOptions{InsecureSkipVerify: true}); err == nil { // otherwise Accept has responded
		stream := wsrelay.NewStream(r.Context(), ws)
		defer stream.Close()
		serve(stream.Context(), stream)
	}
	return nil
}
