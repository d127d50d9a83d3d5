// This file implements access to the files and processes of a running container.

package api

import (
	"context"
	"io"
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// The routes of containers. All but AllocProcesses act as another user than the task's, so they also
// need the right to change the job.
var (
	// AllocCommandAs is AllocCommand with a user. It is a route of its own, because older nodes would
	// ignore a parameter.
	AllocCommandAs     = Route{Method: "GET", Path: "/v1/client/allocation/{alloc}/exec-as", Needs: AllocExec, Kind: OnNode}
	AllocCopyFrom      = Route{Method: "GET", Path: "/v1/client/allocation/{alloc}/copy-from", Needs: AllocExec, Kind: OnNode} // a WebSocket
	AllocCopyTo        = Route{Method: "GET", Path: "/v1/client/allocation/{alloc}/copy-to", Needs: AllocExec, Kind: OnNode}   // likewise
	AllocContainerPath = Route{Method: "GET", Path: "/v1/client/allocation/{alloc}/container-path", Needs: AllocExec, Kind: OnNode}
	AllocProcesses     = Route{Method: "GET", Path: "/v1/client/allocation/{alloc}/processes", Needs: AllocExec, Kind: OnNode}
)

// ContainerFile names a file or directory in the container of a running task.
type ContainerFile struct {
	Alloc cluster.ID
	Task  string // may be "" if it is unambiguous
	Path  string // starts at the container's root; a final "/" or "/." follows a symbolic link
}

func (f ContainerFile) query(q Query) Query { return q.with("task", f.Task).with("path", f.Path) }

const copyFeature = "copying the files of containers"

// StatContainerFile describes a file. The error has CodeNotFound if it does not exist.
func (c *Client) StatContainerFile(ctx context.Context, f ContainerFile, q Query) (cluster.ContainerPath, error) {
	found, _, err := read[cluster.ContainerPath](ctx, c, AllocContainerPath.URL(f.Alloc.String()), f.query(q))
	return found, explainMissingRoute(err, copyFeature)
}

// CopyFromContainer writes a file or directory as a tar archive, whose names start with the last
// element of its path. The archive is complete only if the error is nil.
func (c *Client) CopyFromContainer(ctx context.Context, f ContainerFile, to io.Writer, q Query) error {
	_, err := c.runStreams(ctx, AllocCopyFrom.URL(f.Alloc.String()), Exec{Stdout: to}, f.query(q))
	return explainMissingRoute(err, copyFeature)
}

// CopyToContainer extracts a tar archive into an existing directory. The files keep the archive's
// owners, unless chown gives them to the task's user. A Read in progress is not awaited.
func (c *Client) CopyToContainer(ctx context.Context, dir ContainerFile, chown bool, archive io.Reader, q Query) error {
	_, err := c.runStreams(ctx, AllocCopyTo.URL(dir.Alloc.String()), Exec{Stdin: archive}, dir.query(q).with("chown", strconv.FormatBool(chown)))
	return explainMissingRoute(err, copyFeature)
}

// ContainerProcesses lists the processes in the container of a running task.
func (c *Client) ContainerProcesses(ctx context.Context, alloc cluster.ID, task string, q Query) (cluster.ProcessTable, error) {
	table, _, err := read[cluster.ProcessTable](ctx, c, AllocProcesses.URL(alloc.String()), q.with("task", task))
	return table, explainMissingRoute(err, "listing the processes of containers")
}
