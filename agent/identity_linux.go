// This file wires up the node's identity, cluster bootstrap and certificate renewal.

package agent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/agent/internal/nodecreds"
	"github.com/cluster/cluster/agent/internal/repair"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

// openIdentity loads the node's certificate. A node without one bootstraps a new cluster, if it
// may.
func (a *agent) openIdentity() (err error) {
	if restored, err := server.FinishRestore(a.dir.Server(), a.dir.Identity()); err != nil {
		return err
	} else if restored { // discard what was learned about the cluster before the restore
		if err := errors.Join(os.RemoveAll(a.dir.Gossip()), os.RemoveAll(a.dir.Nodes())); err != nil {
			return fmt.Errorf("restore backup: %w", err)
		}
	}
	if !link.HasIdentity(a.dir.Identity()) {
		if err := a.dir.CheckBootstrap(a.cfg.Bootstrap); err != nil {
			return err
		}
		if err := server.Bootstrap(a.dir.Server(), a.dir.Identity(), a.id, time.Now()); err != nil {
			return err
		}
	}
	a.identity, err = link.OpenIdentity(a.dir.Identity())
	if err == nil && a.identity.ID() != a.id {
		return fmt.Errorf("read identity in %s: it belongs to node %s, but this is node %s: %s", a.dir.Identity(), a.identity.ID(), a.id, link.AdviceRepair)
	}
	if err := repair.SaveSpare(a.dir); err != nil {
		a.logger.Warn("cannot save a spare copy of the node's identity; repairing it would need a join token", "err", err)
	}
	return err
}

// runCredentials renews the node's certificates and gossip keys until ctx is done. On a server it
// also serves the join port.
func (a *agent) runCredentials(ctx context.Context) error {
	client, err := api.New(api.Config{HTTP: a.localListener.HTTPClient()})
	if err != nil {
		return err
	}
	defer client.Close()
	group, ctx := errgroup.WithContext(ctx)
	if a.server != nil {
		group.Go(func() error { return wrapRunError("join port", a.joinPort.Run(ctx)) })
	}
	if a.server == nil && a.apiServer.NeedsCertificate() {
		group.Go(func() error { return a.apiServer.RenewCertificate(ctx, client, a.identity) })
	}
	c := nodecreds.Config{
		Identity: a.identity, API: client, Directory: a.directory, Gossip: a.gossip, State: &a.trust, Dial: a.dial, Clock: a.clock, Logger: a.logger,
	}
	group.Go(func() error { return nodecreds.RenewCertificate(ctx, c) })
	group.Go(func() error { return nodecreds.SyncKeyring(ctx, c) })
	return group.Wait()
}
