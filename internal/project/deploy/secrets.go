// This file stores the secret values of jobs in their variables.

package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/bytesize"
)

func checkSecretSize(j *project.Job) cluster.Problems {
	size := 0
	for key, item := range j.Items {
		size += len(key) + len(item.Value)
	}
	if size <= cluster.MaxVariableSize {
		return nil
	}
	return cluster.Problems{{Text: fmt.Sprintf("its secrets and interpolated values total %s, and the limit is %s: "+
		"mount large files with :ro instead", bytesize.Format(size), bytesize.Format(cluster.MaxVariableSize))}}
}

// readSecrets reads the job's variable, and checks that it has the items that the user must store.
func (t *translation) readSecrets(ctx context.Context, j *selectedJob) (err error) {
	if j.stored = new(cluster.Variable); len(j.Items) == 0 {
		return nil
	}
	if j.stored, err = t.readVariable(ctx, j.Variable); err != nil {
		return err
	}
	external := j.stored
	if service := t.bundle.Job(j.Services[0]); service != nil && j.oneOff { // it gets those of its service
		if external, err = t.readVariable(ctx, service.Variable); err != nil {
			return err
		}
	}
	j.external = external.Items
	var problems []project.Problem
	for _, key := range slices.Sorted(maps.Keys(j.Items)) {
		if _, exists := j.external[key]; j.Items[key].External && !exists {
			problems = append(problems, j.Fatal("an external secret or config is missing: "+
				"store it with `cluster var put -merge -raw%s %s %s=@FILE`", t.namespaceArgument(), external.Path, key))
		}
	}
	return t.report(problems...)
}

// items returns the content for the job's variable. With prune, it leaves out the items of other versions.
func (j *selectedJob) items(prune bool) map[string]string {
	own := j.ItemValues()
	for key, item := range j.Items {
		if item.External && j.oneOff {
			own[key] = j.external[key]
		}
	}
	return project.MergeOwnItems(j.stored.Items, own, prune)
}

// hasEarlierItems reports whether the job's variable has items of other versions.
func (j *selectedJob) hasEarlierItems() bool { return !maps.Equal(j.items(true), j.items(false)) }

// storeSecrets adds the job's values to its variable. It drops those of earlier versions that are
// beyond the limits, so that they are also bounded if no deployment waits for its services.
func (e *Engine) storeSecrets(ctx context.Context, j *selectedJob) (err error) {
	var history project.JobHistory
	if j.hasEarlierItems() {
		history, err = e.readHistory(ctx, j.ID)
	}
	if err == nil {
		err = writeItems(ctx, e.client, j.stored, history.KeepItems(j.stored.Items, j.items(true)), nil)
	}
	if err != nil {
		return fmt.Errorf("store the secrets of service %q: %w", j.Services[0], err)
	}
	return nil
}

// settledItems returns the content for the variable of a job whose deployment has succeeded. If another
// command has changed the job meanwhile, that is what the variable has.
func (e *Engine) settledItems(ctx context.Context, j *selectedJob) (map[string]string, error) {
	versions, _, err := e.client.JobVersions(ctx, j.ID, e.query())
	if err != nil && !isNotFound(err) {
		return nil, fmt.Errorf("read the versions of job %q: %w", j.ID, err)
	}
	if len(versions) == 0 || !slices.Equal(project.UsedItems(versions[0]), project.UsedItems(j.spec)) || len(j.ChangedItems(j.stored.Items)) > 0 {
		return j.stored.Items, nil
	}
	items := j.items(false)
	for _, v := range versions {
		for key, value := range project.CurrentSecrets(v, versions[0], items, nil) {
			if _, kept := items[key]; kept {
				items[key] = value
			}
		}
	}
	return project.SettledHistory(versions).KeepItems(items, j.items(true)), nil
}

// pruneSecrets removes the values that no kept version of a healthy job uses.
func (e *Engine) pruneSecrets(ctx context.Context, j *selectedJob) error {
	items, err := e.settledItems(ctx, j)
	if err == nil {
		err = writeItems(ctx, e.client, j.stored, items, nil)
	}
	if err != nil {
		return fmt.Errorf("remove the earlier secrets of service %q: %w", j.Services[0], err)
	}
	return nil
}

// removeSecrets removes the items that deployments have stored for a job.
func (e *Engine) removeSecrets(ctx context.Context, jobID string) error {
	v, err := e.readVariable(ctx, project.VariablePath(jobID))
	if err != nil {
		return err
	}
	return writeItems(ctx, e.client, v, project.MergeOwnItems(v.Items, nil, true), nil)
}
