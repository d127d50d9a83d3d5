// This file finds where each volume of a project is stored, and keeps deployed volumes there.

package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// storageClasses returns nil for servers that have none.
func (p *planner) storageClasses(ctx context.Context) ([]api.StorageClass, error) {
	if !p.classesRead {
		classes, _, err := p.client.StorageClasses(ctx, p.query())
		if err != nil && !errors.Is(err, api.ErrNoSharedVolumes) {
			return nil, fmt.Errorf("list storage classes: %w", err)
		}
		p.classes, p.classesRead = classes, true
	}
	return p.classes, nil
}

// defaultClass requires that the classes have been read.
func (p *planner) defaultClass() api.StorageClass {
	if i := slices.IndexFunc(p.classes, func(c api.StorageClass) bool { return c.Default }); i >= 0 {
		return p.classes[i]
	}
	return api.StorageClass{Name: cluster.ClassLocal}
}

// classOf returns the class that a volume has or will get, or "" for a registered share.
func (p *planner) classOf(v *project.Volume) string {
	switch stub, exists := p.volumes[v.Name]; {
	case exists:
		return stub.StorageClass()
	case v.Share != nil:
		return ""
	case v.Class != "":
		return v.Class
	case v.Replication.Replicated():
		return cluster.ClassReplicated
	case v.Replication != nil, v.External, v.Directory != nil:
		return cluster.ClassLocal
	}
	return p.defaultClass().Name
}

func (p *planner) isShared(name string) bool {
	_, shared := p.plan.Record.Shared[name]
	return shared
}

// resolveStorage notes in the record which volumes are shared or in Docker Engine, because the jobs
// depend on that. The problems of its translation can therefore be spurious, and are ignored.
func (p *planner) resolveStorage(ctx context.Context) error {
	bundle, record := p.in.Source.Translate(p.plan.Record), &p.plan.Record
	if err := p.findEngineVolumes(ctx, bundle.NativeVolumes); err != nil {
		return err
	}
	if !slices.Equal(record.EngineVolumes, p.record.EngineVolumes) {
		bundle = p.in.Source.Translate(*record)
	}
	for name, v := range bundle.Volumes {
		stub, exists := p.volumes[name]
		if !exists && !v.External || p.unfinished[name] || stub.Replication != nil || stub.Share != nil {
			if _, err := p.storageClasses(ctx); err != nil {
				return err
			}
		}
		if class := p.classOf(v); class == "" || project.IsSharedClass(class) {
			record.Shared[name] = currentSharing(stub).Updated(v).EffectiveAccess()
		} else {
			delete(record.Shared, name)
		}
	}
	return nil
}

// findEngineVolumes keeps those of the volumes in Docker Engine that a deployed job has there. The engine
// ignores changed options, so the files may describe other data.
func (p *planner) findEngineVolumes(ctx context.Context, names []string) error {
	record := &p.plan.Record
	if record.EngineVolumes = nil; len(names) == 0 {
		return nil
	}
	var mounted []string
	for _, id := range slices.DeleteFunc(p.JobIDs(), p.isOneOff) {
		job, _, err := p.client.Job(ctx, id, p.query())
		if err != nil && !isNotFound(err) {
			return err
		}
		mounted = append(mounted, engineVolumesOf(job)...)
	}
	classes, err := p.storageClasses(ctx)
	for _, name := range names {
		switch before := slices.Contains(p.record.EngineVolumes, name); {
		case slices.Contains(mounted, name), before && classes == nil:
			record.EngineVolumes = append(record.EngineVolumes, name)
		case before:
			p.confirm(project.ConfirmEngineVolume, "Volume %q was in Docker Engine, which keeps the options that a volume was created with. "+
				"Use the options in the files from now on?", name)
		}
	}
	return err
}

// engineVolumesOf returns the volumes that a job, which can be nil, mounts with a volume driver.
func engineVolumesOf(job *cluster.Job) (names []string) {
	if job == nil {
		return nil
	}
	for _, g := range job.TaskGroups {
		for _, task := range g.Tasks {
			var mounts []struct{ Type, Source string }
			text, _ := json.Marshal(task.Config["mount"]) // its Go type depends on how the job was decoded
			_ = json.Unmarshal(text, &mounts)             // any other form is not that of a project's job
			for _, m := range mounts {
				if m.Type == "volume" {
					names = append(names, m.Source)
				}
			}
		}
	}
	return names
}

// checkStorage refuses files that ask for other storage than a volume has or can get.
func (p *planner) checkStorage(context.Context) error {
	var problems []project.Problem
	for _, name := range slices.Sorted(maps.Keys(p.bundle.Volumes)) {
		v := p.bundle.Volumes[name]
		if reason := p.storageConflict(v); reason != "" && slices.Contains(p.usedVolumes(), v) {
			problems = append(problems, volumeProblem(name, "%s", reason))
		}
	}
	return p.reportExplained(problems)
}

func volumeProblem(name, format string, args ...any) project.Problem {
	return project.Problem{Text: fmt.Sprintf("volume %q: ", name) + fmt.Sprintf(format, args...), Fatal: true}
}

// storageConflict returns why the volume cannot be as the files say, or "".
func (p *planner) storageConflict(v *project.Volume) string {
	stub, exists := p.volumes[v.Name]
	class, place := p.classOf(v), "class "+stub.StorageClass()
	if class == "" && exists {
		place = "the share " + stub.Share.String()
	}
	move := func(class string) string {
		return fmt.Sprintf("`cluster volume move%s -class %s %s`", p.namespaceArgument(), class, cluster.ShellWord(v.Name))
	}
	switch {
	case v.External:
	case !exists && v.NeedsSharing() && p.classes == nil:
		return api.ErrNoSharedVolumes.Error()
	case project.IsSharedClass(v.Class) && p.classes != nil && !slices.ContainsFunc(p.classes, func(c api.StorageClass) bool { return c.Name == v.Class }):
		return fmt.Sprintf("storage class %q not found: `cluster storage class list` shows the classes", v.Class)
	case v.Share != nil && class != "":
		return fmt.Sprintf("it exists in %s, and its data is not that of %s: remove driver_opts to keep it, or give the share another name", place, v.Share)
	case v.Replication != nil && v.Class == "" && p.isShared(v.Name), v.Class == cluster.ClassReplicated && p.isShared(v.Name):
		return fmt.Sprintf("it exists in %s: remove its replication settings, or first run %s", place, move(cluster.ClassLocal))
	case v.Class == "" || v.Class == class:
	case !project.IsSharedClass(v.Class) && !p.isShared(v.Name):
		if !p.unfinished[v.Name] {
			return fmt.Sprintf("it exists in %s: to convert it, set x-cluster.replicas instead of class", place)
		}
	default:
		return fmt.Sprintf("it exists in %s, and a deployment does not move data: first run %s", place, move(v.Class))
	}
	if (v.Access != "" || v.Failover != "") && !p.isShared(v.Name) {
		return fmt.Sprintf("access and failover apply only to a shared volume, and its class is %s: remove them, or set x-cluster.class to a share", class)
	}
	return ""
}

// replicationOf returns the settings that the files or the default class give a volume, or nil.
func (p *planner) replicationOf(v *project.Volume) *project.Replication {
	if v.Replication == nil && p.isMissing(v.Name) && p.classOf(v) == cluster.ClassReplicated {
		size := cmp.Or(p.volumes[v.Name].RequestedCapacityMinBytes, v.Size, p.defaultClass().CapacityBytes)
		return &project.Replication{ReplicationSpec: cluster.ReplicationSpec{Replicas: 2}, Size: size}
	}
	return v.Replication
}
