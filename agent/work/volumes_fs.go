// This file handles file API requests for paths inside a volume mount.

package work

import (
	"fmt"
	"strings"

	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/cluster"
)

// rejectVolumePath returns an error if the path is in a task's volume mount, because the allocation
// directory has only an empty mount point there.
func (n *Node) rejectVolumePath(run *allocRunner, name string) error {
	rec := run.record()
	at := strings.Join(allocfs.SplitPath(name), "/")
	for i := range rec.Tasks {
		spec := rec.spec(i)
		if len(spec.VolumeMounts) == 0 {
			continue
		}
		p := n.newTaskSetup(*rec, i, "", n.config.Drivers[spec.Driver], nil)
		for _, m := range spec.VolumeMounts {
			request, seen := p.alloc.Group().Volumes[m.Volume], p.scope.Interpolate(m.Destination)
			relPath, err := allocfs.ResolveTaskPath(spec.Name, seen, p.taskDirs)
			if err != nil || at != relPath && !strings.HasPrefix(at, relPath+"/") {
				continue
			}
			if strings.HasPrefix(seen, string(p.dirs)) { // the task uses host paths and starts in its task directory
				seen = strings.TrimPrefix(relPath, spec.Name+"/")
			}
			where := ""
			if request == nil {
				where = fmt.Sprintf("in %s on the node, and ", p.dirs.Scratch(m.Volume))
			} else if v, exists, err := n.volumes.Find(rec.Alloc.Namespace(), request.SourceFor(int(rec.Alloc.Index))); err == nil && exists {
				where = fmt.Sprintf("in %s on the node, and ", v.Path)
			}
			return cluster.Errorf(cluster.CodeInvalid, "open %q: the files of volume %q are %svisible inside the task: run `cluster alloc exec -task %s %s ls %s`", name, m.Volume, where, spec.Name, run.id.Short(), seen)
		}
	}
	return nil
}
