// This file stores the secret values of a Compose project's jobs in their variables.

package composecmd

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/jobspec/compose"
)

// ownItemsKey is the item that lists the keys which `up` has stored. No other item is ever removed.
const ownItemsKey = "compose/items"

// readSecrets reads the job's variable, and checks that it has the items that the user must store.
func (d *composeDeployer) readSecrets(j *composeJob) (err error) {
	if len(j.Items) == 0 {
		return nil
	}
	if j.stored, err = d.readVariable(j.Variable); err != nil {
		return err
	}
	external := j.stored
	if service := d.result.Job(j.Services[0]); service != nil && service != j.Job { // a one-off job gets those of its service
		if external, err = d.readVariable(service.Variable); err != nil {
			return err
		}
	}
	j.external = external.Items
	var problems []compose.Problem
	for _, key := range slices.Sorted(maps.Keys(j.Items)) {
		if _, exists := j.external[key]; j.Items[key].External && !exists {
			problems = append(problems, j.Problem("", fmt.Sprintf("an external secret or config is missing: store it with `cluster var put -merge -raw%s %s %s=@FILE`", d.namespaceFlag(), external.Path, key), true))
		}
	}
	return d.report(problems)
}

// readVariable returns a variable, with no items if it does not exist.
func (p *composeProject) readVariable(path string) (*cluster.Variable, error) {
	v, _, err := p.client.Variable(p.Ctx(), path, p.query())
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
	return " -namespace " + cli.ShellQuote(p.namespace)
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
	own := map[string]string{}
	for key, item := range j.Items {
		if !item.External {
			own[key] = item.Value
		} else if j.Job == d.result.OneOff {
			own[key] = j.external[key]
		}
	}
	if err := d.writeItems(j.stored, mergeOwnItems(j.stored.Items, own, prune)); err != nil {
		return fmt.Errorf("store the secrets of service %q: %w", j.Services[0], err)
	}
	return nil
}

// mergeOwnItems returns the stored items with own added. With prune, it leaves out the other items
// that an earlier call added.
func mergeOwnItems(stored, own map[string]string, prune bool) map[string]string {
	items, keys := map[string]string{}, strings.Fields(stored[ownItemsKey])
	maps.Copy(items, stored)
	delete(items, ownItemsKey)
	if prune {
		maps.DeleteFunc(items, func(key, _ string) bool { return slices.Contains(keys, key) })
		keys = nil
	}
	maps.Copy(items, own)
	if keys = slices.AppendSeq(keys, maps.Keys(own)); len(keys) > 0 {
		slices.Sort(keys)
		items[ownItemsKey] = strings.Join(slices.Compact(keys), " ")
	}
	return items
}

// writeItems replaces the items of a variable that was read before, and updates v. It deletes a
// variable that has no items left.
func (p *composeProject) writeItems(v *cluster.Variable, items map[string]string) error {
	switch {
	case maps.Equal(items, v.Items):
		return nil
	case len(items) == 0:
		return p.client.DeleteVariable(p.Ctx(), p.namespace, v.Path, &v.ModifyIndex)
	}
	written, err := p.client.PutVariable(p.Ctx(), &cluster.Variable{Namespace: p.namespace, Path: v.Path, Items: items}, &v.ModifyIndex)
	if err == nil {
		v.Items, v.ModifyIndex = items, written.ModifyIndex
	}
	return err
}

// removeSecrets removes the items that `up` has stored for a job.
func (p *composeProject) removeSecrets(jobID string) error {
	v, err := p.readVariable(compose.VariablePath(jobID))
	if err != nil {
		return err
	}
	return p.writeItems(v, mergeOwnItems(v.Items, nil, true))
}
