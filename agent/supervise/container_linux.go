// This file starts processes in containers of the built-in runtime.

package supervise

import (
	"errors"

	"github.com/cluster/cluster/agent/supervise/internal/cgroup"
	"github.com/cluster/cluster/driver/container"
)

// inContainer makes the process start in a container. make creates or enters the container. g, if
// not nil, is the task's cgroup, which is mounted inside.
func (a *spawnAttr) inContainer(make func(container.Program) (*container.Launcher, error), spec Spec, g *cgroup.Group) {
	p := container.Program{Command: spec.Command, Args: spec.Args, Env: a.attr.Env, Dir: spec.Dir, User: spec.User}
	if g != nil {
		p.Groups = g.ContainerMounts()
	}
	a.setUpNamespaces = func(b *spawnAttr) error {
		entry, err := make(p)
		if err != nil {
			return err
		}
		b.path, b.awaitExec = entry.Path, entry.WaitStarted
		b.entry.Launcher = entry
		b.argv = []string{container.InitName} // the stub has the command's own arguments
		return nil
	}
	a.entry = &containerEntry{}
}

// containerEntry holds the container.Launcher once the forking thread has created it.
type containerEntry struct{ *container.Launcher }

// close releases what only the fork needed.
func (a *spawnAttr) close() {
	if a.entry.Launcher != nil {
		a.entry.Close()
	}
}

// removeWritableLayer removes what a container has written. The task stays in the journal until
// then.
func (s *supervisor) removeWritableLayer(spec Spec) {
	if spec.Box == nil {
		return
	}
	if err := spec.Box.Clear(); err != nil {
		s.log.Warn("cannot remove a container's writable layer; remove it manually", "task", spec.ID, "path", spec.Box.Scratch, "err", err)
	}
}

// containerError marks a container's permanent start failure as ErrUnrunnable.
func containerError(err error) error {
	if errors.Is(err, container.ErrUnrunnable) {
		return &unrunnableError{err}
	}
	return err
}
