package api

import (
	"context"
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// The routes of how jobs are placed.
var (
	SchedulerRead  = Route{Method: "GET", Path: "/v1/operator/scheduler/configuration", Needs: ReadAgent, Global: true}
	SchedulerWrite = Route{Method: "PUT", Path: "/v1/operator/scheduler/configuration", Needs: WriteOperator, Kind: Write, Global: true}
)

func schedulerRoutes() []Route { return []Route{SchedulerRead, SchedulerWrite} }

// SchedulerSettings are a cluster.SchedulerConfig and what existing clients read and write beside it. Of that servers take what asks for nothing alone.
type SchedulerSettings struct {
	cluster.SchedulerConfig
	PreemptionConfig              PreemptionSettings
	RejectJobRegistration         bool
	PauseEvalBroker               bool
	NodeLimitForFeasibilityChecks int
}

// PreemptionSettings say for which jobs others are stopped; there are none.
type PreemptionSettings struct {
	SystemSchedulerEnabled   bool
	SysBatchSchedulerEnabled bool
	BatchSchedulerEnabled    bool
	ServiceSchedulerEnabled  bool
}

// SchedulerResponse is what is asked for by SchedulerRead.
type SchedulerResponse struct{ SchedulerConfig SchedulerSettings }

// SchedulerUpdate is the answer to SchedulerWrite.
type SchedulerUpdate struct {
	Updated bool // false if a ?cas= had another index than the settings have
	Index   uint64
}

// SchedulerSettings reads how jobs are placed.
func (c *Client) SchedulerSettings(ctx context.Context) (SchedulerSettings, error) {
	response, _, err := read[SchedulerResponse](ctx, c, SchedulerRead.Path, Query{})
	return response.SchedulerConfig, err
}

// PutSchedulerSettings changes how jobs are placed and reports whether it has. Unless check is nil that happens only if the settings still have this
// ModifyIndex.
func (c *Client) PutSchedulerSettings(ctx context.Context, settings SchedulerSettings, check *uint64) (bool, error) {
	q := Query{}
	if check != nil {
		q.Params = map[string][]string{"cas": {strconv.FormatUint(*check, 10)}}
	}
	var response SchedulerUpdate
	_, err := c.Put(ctx, SchedulerWrite.Path, q, settings, &response)
	return response.Updated, err
}
