package agent

import (
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/agent/internal/trust"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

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

// openStrangers prepares the port for nodes that want to join.
func (r *running) openStrangers() error {
	if r.server != nil {
		r.strangers = web.NewJoinPort(web.JoinPortConfig{Listener: r.port.Join(), Identity: r.who, API: r.api, Logger: r.logger})
	}
	return nil
}
