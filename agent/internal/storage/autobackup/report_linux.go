// This file reports the results of volume backups to the servers.

package autobackup

import (
	"context"
	"log/slog"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// reporter records backups in the cluster state. It is safe for concurrent use.
type reporter struct {
	send   func(context.Context, api.SelfVolumeRequest) (*cluster.Volume, error)
	logger *slog.Logger

	mu     sync.Mutex // is held while reports are sent, to keep their order
	unsent map[cluster.ID]api.SelfVolumeRequest
}

// report sends a result, or else keeps it for resend.
func (r *reporter) report(ctx context.Context, v cluster.Volume, b cluster.VolumeBackup) {
	if b.Fault != "" {
		r.logger.Error("cannot write volume backup; retrying", "volume", v.Name, "err", b.Fault)
	}
	b.Disk = diskOf(b.Place, v.HostPath)
	req := api.SelfVolumeRequest{ID: v.ID, Backup: &b}
	if b.Host != nil {
		req.Recipients, b.Host = b.Host.Recipients, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.unsent, v.ID)
	if _, err := r.send(ctx, req); err != nil && ctx.Err() == nil {
		r.logger.Warn("cannot record a volume backup in the cluster state; retrying", "volume", v.Name, "err", err)
		r.unsent[v.ID] = req
	}
}

// resend repeats the reports that failed. Without them, the servers would call the backups overdue.
func (r *reporter) resend(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, req := range r.unsent {
		if _, err := r.send(ctx, req); cluster.CodeOf(err) == cluster.CodeUnavailable {
			return
		}
		delete(r.unsent, id)
	}
}
