// This file reads and writes the project's record and its other variables.

package deploy

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// The items of the record's variable.
const (
	recordItem = project.RecordItem
	holderItem = "holder" // Config.Holder of the run that has the lock
)

// Record returns a copy of the project's record.
func (e *Engine) Record() project.Record { return e.record.Clone() }

func (e *Engine) recordPath() string { return e.path }

func (e *Engine) loadRecord(ctx context.Context) error {
	record := project.Record{}.Clone()
	v, err := e.readVariable(ctx, e.recordPath())
	if err == nil && len(v.Items) > 0 {
		record, err = project.DecodeRecord(v.Items[recordItem])
	}
	if err != nil {
		return fmt.Errorf("read the record of %s from variable %s: %w", e.subject, e.recordPath(), err)
	}
	e.variable, e.record = v, record
	return nil
}

// saveRecord stores the record if it has changed. It fails if another run has changed it meanwhile.
func (e *Engine) saveRecord(ctx context.Context) error {
	items := map[string]string{}
	maps.Copy(items, e.variable.Items)
	items[recordItem] = e.record.Encode()
	err := writeItems(ctx, e.client, e.variable, items, e.lock.token())
	if isVariableConflict(err) {
		return fmt.Errorf("update project %q: another command has changed it meanwhile: "+
			"wait for that one, and run this one again", e.config.Name)
	}
	if err != nil {
		return fmt.Errorf("store the record of project %q: %w", e.config.Name, err)
	}
	return nil
}

// readVariable returns a variable, with no items and index 0 if it does not exist.
func (e *Engine) readVariable(ctx context.Context, path string) (*cluster.Variable, error) {
	v, _, err := e.client.Variable(ctx, path, e.query())
	if isNotFound(err) {
		return &cluster.Variable{Namespace: e.config.Namespace, Path: path}, nil
	}
	return v, err
}

// writeItems replaces the items of a variable that was read before, and updates v. It deletes a
// variable that has no items left. lock is nil unless the caller has locked the variable.
func writeItems(ctx context.Context, w Writer, v *cluster.Variable, items map[string]string, lock *cluster.VariableLock) error {
	switch {
	case maps.Equal(items, v.Items):
		return nil
	case len(items) == 0:
		return w.DeleteVariable(ctx, v.Namespace, v.Path, &v.ModifyIndex)
	}
	next := &cluster.Variable{Namespace: v.Namespace, Path: v.Path, Items: items, Lock: lock}
	written, err := w.PutVariable(ctx, next, &v.ModifyIndex)
	if err == nil {
		v.Items, v.ModifyIndex = items, written.ModifyIndex
	}
	return err
}

func isVariableConflict(err error) bool { return errors.As(err, new(*api.VariableConflict)) }
