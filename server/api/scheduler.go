package api

import (
	"context"
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// The routes of the scheduler configuration.
var (
	SchedulerRead  = Route{Method: "GET", Path: "/v1/operator/scheduler/configuration", Needs: ReadAgent, Global: true}
	SchedulerWrite = Route{Method: "PUT", Path: "/v1/operator/scheduler/configuration", Needs: WriteOperator, Kind: Write, Global: true}
)

func schedulerRoutes() []Route { return []Route{SchedulerRead, SchedulerWrite} }

// SchedulerSettings is a cluster.SchedulerConfig with Nomad's additional settings. Servers accept
// only their zero values, except for PreemptionConfig and PauseEvalBroker, which take the place of
// the embedded fields.
type SchedulerSettings struct {
	cluster.SchedulerConfig
	PreemptionConfig              PreemptionSettings
	RejectJobRegistration         bool
	PauseEvalBroker               bool
	NodeLimitForFeasibilityChecks int
}

// PreemptionSettings select the job types that may preempt; see cluster.PreemptionConfig.
type PreemptionSettings struct {
	SystemSchedulerEnabled   bool
	SysBatchSchedulerEnabled bool
	BatchSchedulerEnabled    bool
	ServiceSchedulerEnabled  bool
}

// SchedulerResponse is the response of SchedulerRead.
type SchedulerResponse struct{ SchedulerConfig SchedulerSettings }

// SchedulerUpdate is the response of SchedulerWrite.
type SchedulerUpdate struct {
	Updated bool // false if ?cas= did not match
	Index   uint64
}

// SchedulerSettings reads the scheduler configuration.
func (c *Client) SchedulerSettings(ctx context.Context) (SchedulerSettings, error) {
	response, _, err := read[SchedulerResponse](ctx, c, SchedulerRead.Path, Query{})
	return response.SchedulerConfig, err
}

// PutSchedulerSettings writes the scheduler configuration and reports whether it did. If check is
// not nil, it must equal the current ModifyIndex.
func (c *Client) PutSchedulerSettings(ctx context.Context, settings SchedulerSettings, check *uint64) (bool, error) {
	q := Query{}
	if check != nil {
		q.Params = map[string][]string{"cas": {strconv.FormatUint(*check, 10)}}
	}
	var response SchedulerUpdate
	_, err := c.Put(ctx, SchedulerWrite.Path, q, settings, &response)
	return response.Updated, err
}
