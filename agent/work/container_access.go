// This file serves the routes that copy the files and list the processes of a running container.

package work

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/container/containerops"
	"github.com/cluster/cluster/internal/execstream"
)

// containerDriver returns the task's driver if that runs containers. action is for the error.
func (s *taskSetup) containerDriver(action string) (containerops.Driver, error) {
	d, ok := s.driver.(containerops.Driver)
	if !ok {
		return nil, cluster.Errorf(cluster.CodeRejected, "%s: task %q has the driver %q, and only containers support this", action, s.spec.Name, s.spec.Driver)
	}
	return d, nil
}

// containerRequest is a request about the container of a running task.
type containerRequest struct {
	setup  *taskSetup
	driver containerops.Driver
	action string
	path   string // absolute
}

func newContainerRequest(run *allocRunner, r *http.Request, action string) (*containerRequest, error) {
	q := r.URL.Query()
	setup, err := run.setupRunningTask(r.Context(), execRequest{task: q.Get("task")})
	if err != nil {
		return nil, err
	}
	d, err := setup.containerDriver(action)
	name := "/" + strings.TrimLeft(q.Get("path"), "/")
	if strings.HasSuffix(name, "/..") || name == "/" { // neither can name an entry of an archive
		name = strings.TrimSuffix(name, "/") + "/."
	}
	return &containerRequest{setup, d, action, name}, err
}

// explain gives a driver's error its code. The error may be nil.
func (c *containerRequest) explain(err error) error {
	code := cluster.CodeRejected
	switch {
	case err == nil:
		return nil
	case errors.Is(err, fs.ErrNotExist) && !errors.Is(err, driver.ErrUnknown):
		code = cluster.CodeNotFound
	}
	return cluster.Errorf(code, "%s: task %q: %v", c.action, c.setup.spec.Name, c.setup.redactor.Err(err))
}

func (n *Node) serveProcesses(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	c, err := newContainerRequest(run, r, "list processes")
	if err != nil {
		return err
	}
	table, err := c.driver.ListProcesses(r.Context(), c.setup.task)
	if err != nil {
		return c.explain(err)
	}
	return writeJSON(w, r, table)
}

func (n *Node) serveContainerPath(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	c, err := newContainerRequest(run, r, "look up path")
	if err != nil {
		return err
	}
	found, err := c.driver.StatPath(r.Context(), c.setup.task, c.path)
	if err != nil {
		return c.explain(err)
	}
	return writeJSON(w, r, found)
}

// serveCopyFrom sends an archive as the output of an exec stream, which tells a complete one from a
// broken one.
func (n *Node) serveCopyFrom(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	c, err := newContainerRequest(run, r, "copy files")
	if err != nil {
		return err
	}
	return n.serveStreams(w, r, false, func(ctx context.Context, s execstream.Streams) (int, error) {
		return 0, c.explain(c.driver.CopyFrom(ctx, c.setup.task, c.path, s.Stdout))
	})
}

// serveCopyTo extracts the archive that is the input of an exec stream.
func (n *Node) serveCopyTo(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	chown, err := boolParam(r.URL.Query(), "chown", false)
	if err != nil {
		return err
	}
	c, err := newContainerRequest(run, r, "copy files")
	if err != nil {
		return err
	}
	return n.serveStreams(w, r, false, func(ctx context.Context, s execstream.Streams) (int, error) {
		defer context.AfterFunc(ctx, func() { s.Stdin.Close() })()
		return 0, c.explain(c.driver.CopyTo(ctx, c.setup.task, c.path, chown, s.Stdin))
	})
}
