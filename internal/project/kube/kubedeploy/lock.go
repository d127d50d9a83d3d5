// This file locks the namespaces of a plan. Each job is translated from all objects of its namespace, so
// the locks of projects do not suffice.

package kubedeploy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project/deploy"
)

// lockPath is the variable of a namespace's lock. It needs the same permission as the objects.
const lockPath = objectsPrefix + "lock"

// changedNamespaces returns the namespaces that the plan may write to. They are sorted, so that two
// commands that lock them cannot deadlock.
func (p *Plan) changedNamespaces() []*Namespace {
	changed := slices.DeleteFunc(slices.Clone(p.Namespaces), func(n *Namespace) bool {
		return n.Missing || len(n.Changes)+len(n.Batches)+len(n.Removals) == 0
	})
	lists.Sort(changed, func(a, b *Namespace) int { return strings.Compare(a.Name, b.Name) })
	return changed
}

// withLocks calls change while it holds the locks of the namespaces. Writes to one fail once its lock is lost.
func (d *Deployer) withLocks(ctx context.Context, namespaces []*Namespace, change func(context.Context) error) error {
	if len(namespaces) == 0 {
		return change(ctx)
	}
	n := namespaces[0]
	return deploy.WithLock(ctx, d.engineConfig(n), lockPath, fmt.Sprintf("namespace %q", n.Name), func(ctx context.Context, fenced deploy.Client) error {
		n.fenced, n.store.writer = fenced, fenced
		defer func() { n.fenced, n.store.writer = nil, n.store.client }()
		return d.withLocks(ctx, namespaces[1:], change)
	})
}
