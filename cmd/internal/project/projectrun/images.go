// This file deploys new digests of a project's images, after a backup of the volumes that they write to.

package projectrun

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// images implements deployment.
type images struct {
	*run
	planned *deploy.ImageUpdate
	outline outline
	skipped map[string]string // why an image's data cannot be backed up, by image
}

func (r *run) openImages(ctx context.Context) (deployment, error) {
	r.reporter.hide(r.values, r.spec.Project+"\n"+r.spec.Namespace)
	for _, name := range []string{r.spec.Project, kube.EngineName(r.spec.Project)} {
		r.engine = r.newEngine(name)
		if err := r.engine.LoadJobs(ctx); err != nil || len(r.engine.JobIDs()) > 0 {
			return &images{run: r, skipped: map[string]string{}}, err
		}
	}
	return nil, fmt.Errorf("project %q has no jobs whose images could be updated: deploy it first", r.spec.Project)
}

func (m *images) plan(ctx context.Context) (*outline, error) {
	for {
		digests := maps.Clone(m.spec.Images)
		maps.DeleteFunc(digests, func(image, _ string) bool { return m.skipped[image] != "" })
		if len(digests) == 0 && len(m.skipped) > 0 {
			return nil, errors.New(strings.Join(m.skipSentences(), "\n"))
		}
		var err error
		if m.planned, err = m.engine.PlanImageUpdate(ctx, deploy.ImageUpdateRequest{Digests: digests, KeepStateful: !m.spec.Settings.RollBackStateful}); err != nil {
			return nil, err
		}
		if more, err := m.skipWhere(ctx, m.client, m.checkBackups); err != nil {
			return nil, err
		} else if !more {
			m.outline = *m.describe()
			return &m.outline, nil
		}
	}
}

func (m *images) describe() *outline {
	o := &outline{changes: len(m.planned.Jobs) > 0, outOfSync: m.skipSentences()}
	for _, j := range m.planned.Jobs {
		o.steps = append(o.steps, jobStep(j))
	}
	for _, held := range m.planned.Held {
		step, sentence := m.describeHeld(held, func(id string) string { return project.ServiceName(m.spec.Project, id) })
		o.steps, o.outOfSync = append(o.steps, step), append(o.outOfSync, sentence)
	}
	for _, text := range m.planned.Warnings {
		m.reporter.addProblem(project.Problem{Text: text})
	}
	return o
}

func (m *images) skipSentences() (sentences []string) {
	for _, image := range slices.Sorted(maps.Keys(m.skipped)) {
		sentences = append(sentences, fmt.Sprintf("Image %s is not updated, because %s", image, m.skipped[image]))
	}
	return sentences
}

// skipWhere leaves out the images of the planned jobs for which step fails, and reports whether the
// plan is then out of date. An image has one pin, so all of its services keep it. A transient error
// ends the run instead.
func (m *images) skipWhere(ctx context.Context, client backupClient, step func(context.Context, backupClient, deploy.DataWrite) error) (more bool, _ error) {
	for _, write := range m.planned.Writes {
		if !slices.ContainsFunc(write.Images, func(image string) bool { return m.skipped[image] == "" }) {
			continue
		}
		if err := step(ctx, client, write); err != nil && (isTransient(err) || ctx.Err() != nil) {
			return false, fmt.Errorf("no image was updated, because %w", err)
		} else if err != nil {
			for _, image := range write.Images {
				m.skipped[image], more = err.Error(), true
			}
		}
	}
	return more, nil
}

func (m *images) apply(ctx context.Context, o deploy.ApplyOptions) error {
	for {
		if more, err := m.skipWhere(ctx, m.client, m.backUp); err != nil {
			return err
		} else if !more {
			break
		}
		if _, err := m.plan(ctx); err != nil {
			return err
		}
		m.reporter.setOutline(&m.outline)
	}
	m.reporter.setMessage("Deploying")
	m.started = true
	for _, j := range m.planned.Jobs {
		m.changed = append(m.changed, j.ID)
	}
	return m.engine.UpdateImages(ctx, m.planned, o)
}

func (m *images) cleanUp(context.Context) error { return nil }

// backupClient is the part of [api.Client] that makes backups.
type backupClient interface {
	StoredBackups(ctx context.Context, id cluster.ID) (*api.StoredBackups, error)
	CreateStoredBackup(ctx context.Context, id cluster.ID) (*api.VolumeOperation, error)
	VolumeOperation(ctx context.Context, id cluster.ID) (*api.VolumeOperation, error)
}

// checkBackups returns nil if all data that a job can change can be backed up.
func (r *run) checkBackups(ctx context.Context, client backupClient, write deploy.DataWrite) error {
	const byHand = "or deploy the new image yourself, without a backup, with "
	pull := r.commandLine("project sync", r.spec.Project, "-pull")
	if r.spec.Settings.Git == nil {
		pull = "`cluster compose up --pull always`"
	}
	if len(write.Unsaved) > 0 {
		return fmt.Errorf("the data of %s is in a host path or an anonymous volume, which cannot be backed up: "+
			"move it into a named volume, "+byHand+"%s", strings.Join(write.Unsaved, ", "), pull)
	}
	for _, v := range write.Volumes {
		stored, err := client.StoredBackups(ctx, v.ID)
		if err != nil {
			return fmt.Errorf("the backups of volume %q cannot be read: %w", v.Name, err)
		}
		if stored.Destination == "" {
			return fmt.Errorf("volume %q has no backup destination: add one with `cluster backup destination add` and %s, "+byHand+"%s",
				v.Name, r.commandLine("backup policy set", "-volume", cluster.ShellWord(v.Name), "-destination", "NAME"), pull)
		}
	}
	return nil
}

// backUp returns nil once the volumes that a job can change have a verified backup.
func (r *run) backUp(ctx context.Context, client backupClient, write deploy.DataWrite) error {
	for _, v := range write.Volumes {
		if r.backups[v.Name] != "" {
			continue
		}
		r.reporter.setMessage("Backing up volume " + v.Name)
		name, err := backUpVolume(ctx, client, v.ID)
		if err != nil {
			return fmt.Errorf("the backup of volume %q has failed: %w: see %s",
				v.Name, err, r.commandLine("volume backups", cluster.ShellWord(v.Name)))
		}
		r.backups[v.Name] = name
		r.reporter.addEvent(fmt.Sprintf("Backed up volume %s as %s, and verified the backup", v.Name, name))
	}
	return nil
}

const backupPollInterval = time.Second

// backUpVolume returns the name of a new backup. Its node has read it back and compared its checksum, and the
// destination lists it.
func backUpVolume(ctx context.Context, client backupClient, id cluster.ID) (string, error) {
	started, err := client.CreateStoredBackup(ctx, id)
	operation := started
	for err == nil && operation.Running() {
		if !timeutil.Sleep(ctx, backupPollInterval) {
			return "", context.Cause(ctx)
		}
		if operation, err = client.VolumeOperation(ctx, id); err == nil && (operation == nil || !operation.Started.Equal(started.Started)) {
			err = cluster.Errorf(cluster.CodeUnavailable, "its node has restarted meanwhile")
		}
	}
	if err != nil {
		return "", err
	}
	if operation.Error != "" {
		return "", errors.New(operation.Error)
	}
	stored, err := client.StoredBackups(ctx, id)
	if err == nil && !slices.ContainsFunc(stored.Backups, func(b api.StoredBackup) bool { return b.Name == operation.Backup }) {
		err = fmt.Errorf("its destination does not list %s", strings.TrimSuffix(operation.Backup+": "+stored.ListError, ": "))
	}
	return operation.Backup, err
}
