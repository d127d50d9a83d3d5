// This file wires up the repair of a damaged data directory.

package agent

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/repair"
	"github.com/cluster/cluster/server/backup"
	"github.com/cluster/cluster/server/link"
)

// Repair implements `cluster node repair`. It fails while an agent uses the directory. The plan is
// nil if the directory could not be inspected.
func Repair(ctx context.Context, r RepairOptions) (*RepairPlan, error) {
	o := options{cfg: r.Config, dir: datadir.Dir(r.Config.DataDir), logger: newLogger(r.Stderr, &r.Config)}
	lock, err := o.dir.LockOutAgent()
	if err != nil {
		return nil, fmt.Errorf("repair data directory %s: %w", o.dir, err)
	}
	defer lock.Close()
	choices := repair.Options{Passphrase: r.Passphrase, Force: r.Force, NewNode: r.NewNode}
	if r.Join.Spec != "" {
		text, err := r.Join.read()
		if err != nil {
			return nil, err
		}
		token, err := link.ParseToken(text)
		if err != nil {
			return nil, err
		}
		choices.Token, choices.Join = &token, func(token link.Token) error { return o.joinWith(ctx, token) }
	}
	if r.Snapshot != nil {
		if choices.Snapshot, err = backup.Read(r.Snapshot); err != nil {
			return nil, err
		}
	}
	plan, err := repair.Inspect(o.dir, choices)
	if err != nil {
		return nil, err
	}
	if r.Apply || plan.Blocked != "" {
		err = plan.Apply(time.Now())
	}
	return plan, err
}

// repairAtStart makes the repairs that need no decision, and fails if others are needed. A node that
// has lost its identity uses the saved join token.
func (o *options) repairAtStart(ctx context.Context) error {
	choices := repair.Options{Unattended: true}
	if text, err := os.ReadFile(o.dir.JoinToken()); err == nil && !repair.HasIdentity(o.dir) {
		if token, err := link.ParseToken(string(text)); err == nil {
			choices.Token, choices.Join = &token, func(token link.Token) error { return o.joinWith(ctx, token) }
		}
	}
	plan, err := repair.Inspect(o.dir, choices)
	if err == nil {
		err = plan.Apply(time.Now())
	}
	if err != nil {
		return err
	}
	for _, step := range plan.Steps {
		o.logger.Warn("repairing the data directory: "+step.Action, "file", step.Path, "why", step.Problem, "path", plan.KeptIn)
	}
	return nil
}
