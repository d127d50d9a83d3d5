package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes of the audit log.
var (
	AccessLog  = Route{Method: "GET", Path: "/v1/access/log", Needs: ManageAccess, Global: true} // ?index= returns only newer entries
	AuditWrite = Route{Method: "PUT", Path: "/v1/internal/note", Needs: ActAsServer, Kind: Write, Global: true}
)

func auditRoutes() []Route { return []Route{AccessLog, AuditWrite} }

// AccessLog lists the recent audit log entries, oldest first.
func (c *Client) AccessLog(ctx context.Context, q Query) ([]cluster.AuditEntry, Meta, error) {
	return read[[]cluster.AuditEntry](ctx, c, AccessLog.Path, q)
}
