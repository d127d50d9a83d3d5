package agent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/agent/internal/trust"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

// openIdentity reads who this node is in which cluster, or founds a cluster.
func (r *running) openIdentity() (err error) {
	if taken, err := server.FinishTakeOver(r.dir.Server(), r.dir.Identity()); err != nil {
		return err
	} else if taken { // what was heard of the cluster before
		if err := errors.Join(os.RemoveAll(r.dir.Gossip()), os.RemoveAll(r.dir.Nodes())); err != nil {
			return fmt.Errorf("restore backup: %w", err)
		}
	}
	if !link.HasIdentity(r.dir.Identity()) {
		if err := r.dir.CheckBootstrap(r.agent.Bootstrap); err != nil {
			return err
		}
		if err := server.Found(r.dir.Server(), r.dir.Identity(), r.id, time.Now()); err != nil {
			return err
		}
	}
	r.who, err = link.OpenIdentity(r.dir.Identity())
	if err == nil && r.who.ID() != r.id {
		return fmt.Errorf("read identity in %s: it belongs to node %s, but this is node %s: %s", r.dir.Identity(), r.who.ID(), r.id, link.AdviceLost)
	}
	return err
}

// runTrust keeps the node's certificate and the gossip's keys fresh and, on a server, lets nodes join, until ctx ends.
func (r *running) runTrust(ctx context.Context) error {
	servers, err := api.New(api.Config{HTTP: r.inside.HTTPClient()})
	if err != nil {
		return err
	}
	defer servers.Close()
	group, ctx := errgroup.WithContext(ctx)
	if r.server != nil {
		group.Go(func() error { return named("join port", r.strangers.Run(ctx)) })
	}
	if r.server == nil && r.apiServer.NeedsCertificate() {
		group.Go(func() error { return r.apiServer.RenewCertificate(ctx, servers, r.who) })
	}
	c := trust.Config{
		Identity: r.who, API: servers, Directory: r.directory, Gossip: r.gossip, State: &r.trust, Dial: r.dial, Logger: r.logger,
	}
	group.Go(func() error { return trust.RenewCertificate(ctx, c) })
	group.Go(func() error { return trust.SyncKeyring(ctx, c) })
	return group.Wait()
}
