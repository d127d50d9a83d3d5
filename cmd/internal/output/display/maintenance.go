// This file describes the maintenance of nodes.

package display

import (
	"context"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

// ReadMaintenance returns the records of maintenance, or none if they cannot be read, as on older servers.
func ReadMaintenance(ctx context.Context, client *api.Client) *api.MaintenanceStatus {
	status, _, err := client.Maintenance(ctx, api.Query{})
	if err != nil {
		return &api.MaintenanceStatus{}
	}
	return status
}

// FormatMaintenance returns the phase of a maintenance, and how long it delays alerts.
func FormatMaintenance(o *cli.Output, m *api.Maintenance) string {
	text := string(m.Phase)
	if m.Phase == api.MaintenanceReady {
		text = "ready to shut down"
	}
	if m.Waiting.Text != "" {
		text += ", waiting for " + termfmt.OneLine(m.Waiting.Text)
	}
	if m.Expired {
		return text + "; its timeout has passed"
	}
	return text + "; alerts wait until " + o.Timestamp(m.Until.UnixNano())
}
