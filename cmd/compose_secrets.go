// This file stores the secret values of a Compose project's jobs in their variables.

package cmd

import (
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/jobspec/compose"
)

// readSecrets reads the job's variable, and checks that it has the items that the user must store.
func (d *composeDeployer) readSecrets(j *composeJob) (err error) {
	if len(j.Items) == 0 {
		return nil
	}
	if j.stored, err = d.readVariable(j.Variable); err != nil {
		return err
	}
	path := j.Variable
	if j.Job == d.result.OneOff { // it gets the external secrets of its service
		path = d.result.Job(j.Services[0]).Variable
	}
	var problems []compose.Problem
	for _, key := range slices.Sorted(maps.Keys(j.Items)) {
		if !j.Items[key].External {
			continue
		}
		v, err := d.readVariable(path)
		if err != nil {
			return err
		}
		if _, exists := v.Items[key]; !exists {
			problems = append(problems, j.Problem("", fmt.Sprintf("an external secret or config is missing: store it with `cluster var put -merge -raw%s %s %s=@FILE`", d.namespaceFlag(), path, key), true))
		}
	}
	return d.report(problems)
}

// readVariable returns a variable, with no items if it does not exist.
func (p *composeProject) readVariable(path string) (*cluster.Variable, error) {
	v, _, err := p.client.Variable(p.ctx(), path, p.query())
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return &cluster.Variable{Namespace: p.namespace, Path: path}, nil
	}
	return v, err
}

// namespaceFlag returns the flag that selects the project's namespace in a printed command, if any.
func (p *composeProject) namespaceFlag() string {
	if p.namespace == "" || p.namespace == cluster.DefaultNamespace {
		return ""
	}
	return " -namespace " + shellQuote(p.namespace)
}

// changedItems returns the keys whose stored values differ from the project's.
func (j *composeJob) changedItems() (keys []string) {
	for _, key := range slices.Sorted(maps.Keys(j.Items)) {
		if old, exists := j.stored.Items[key]; exists && !j.Items[key].External && old != j.Items[key].Value {
			keys = append(keys, key)
		}
	}
	return keys
}

// storeSecrets updates the job's variable. Items that the job no longer has are removed only with
// prune, because its previous version needs them until it is replaced.
func (d *composeDeployer) storeSecrets(j *composeJob, prune bool) error {
	if j.stored == nil {
		return nil
	}
	external := j.stored
	if j.Job == d.result.OneOff {
		var err error
		if external, err = d.readVariable(d.result.Job(j.Services[0]).Variable); err != nil {
			return err
		}
	}
	items := map[string]string{}
	if !prune {
		maps.Copy(items, j.stored.Items)
	}
	for key, item := range j.Items {
		if items[key] = item.Value; item.External {
			items[key] = external.Items[key]
		}
	}
	if maps.Equal(items, j.stored.Items) {
		return nil
	}
	v, err := d.client.PutVariable(d.ctx(), &cluster.Variable{Namespace: d.namespace, Path: j.Variable, Items: items}, &j.stored.ModifyIndex)
	if err != nil {
		return fmt.Errorf("store the secrets of service %q: %w", j.Services[0], err)
	}
	j.stored.Items, j.stored.ModifyIndex = items, v.ModifyIndex
	return nil
}

// removeSecrets deletes a job's variable, except for the items that the user has stored.
func (p *composeProject) removeSecrets(jobID string, keepExternal bool) error {
	v, err := p.readVariable(compose.VariablePath(jobID))
	if err != nil || v.Items == nil {
		return err
	}
	maps.DeleteFunc(v.Items, func(key, _ string) bool { return !keepExternal || !compose.IsExternalItem(key) })
	if len(v.Items) == 0 {
		return p.client.DeleteVariable(p.ctx(), p.namespace, v.Path, &v.ModifyIndex)
	}
	_, err = p.client.PutVariable(p.ctx(), v, &v.ModifyIndex)
	return err
}
