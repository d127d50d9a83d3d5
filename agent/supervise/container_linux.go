package supervise

import (
	"errors"
	"path/filepath"

	"github.com/cluster/cluster/driver/container"
)

// inContainer has the birth happen in a box: make is the way into it, and g the task's control groups, which it is to see.
func (a *spawnAttr) inContainer(make func(container.Program) (*container.Entry, error), spec Spec, g *cgroupGroup) {
	p := container.Program{Command: spec.Command, Args: spec.Args, Env: a.attr.Env, Dir: spec.Dir, User: spec.User}
	if g != nil {
		p.Groups = g.containerMounts()
	}
	a.setUpNamespaces = func(b *spawnAttr) error {
		entry, err := make(p)
		if err != nil {
			return err
		}
		b.path, b.awaitExec = entry.Path, entry.Begun
		b.entry.Entry = entry
		return nil
	}
	a.entry = &containerEntry{}
}

// containerEntry is a way into a box, once there is one.
type containerEntry struct{ *container.Entry }

// close lets go of what only the fork needed.
func (a *spawnAttr) close() {
	if a.entry.Entry != nil {
		a.entry.Close()
	}
}

// containerMounts are the folders of the group, and where a box has them.
func (g *cgroupGroup) containerMounts() []container.Mount {
	if len(g.manager.v1) == 0 {
		return []container.Mount{{Source: g.unifiedDir()}}
	}
	var all []container.Mount
	for _, h := range g.manager.v1 {
		for _, name := range h.controllers { // and other options of the mount
			if isUsedV1Controller(name) {
				all = append(all, container.Mount{Source: filepath.Join(h.parent, g.name), Target: name})
			}
		}
	}
	if g.manager.cpuset != "" {
		all = append(all, container.Mount{Source: g.manager.cpuset, Target: "cpuset"})
	}
	return all
}

// removeWritableLayer removes what a box has written. It is on record until then.
func (s *supervisor) removeWritableLayer(spec Spec) {
	if spec.Box == nil {
		return
	}
	if err := spec.Box.Clear(); err != nil {
		s.log.Warn("cannot remove a container's writable layer; remove it manually", "task", spec.ID, "path", spec.Box.Scratch, "err", err)
	}
}

// containerError is why a box was not entered, as the agent understands it.
func containerError(err error) error {
	if errors.Is(err, container.ErrUnrunnable) {
		return &unrunnableError{err}
	}
	return err
}
