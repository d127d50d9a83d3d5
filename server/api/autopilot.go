package api

import (
	"context"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The routes of autopilot, which manages Raft membership.
var (
	AutopilotHealthRead  = Route{Method: "GET", Path: "/v1/operator/autopilot/health", Needs: ReadAgent, Global: true}
	AutopilotConfigRead  = Route{Method: "GET", Path: "/v1/operator/autopilot/configuration", Needs: ReadAgent, Global: true}
	AutopilotConfigWrite = Route{Method: "PUT", Path: "/v1/operator/autopilot/configuration", Needs: Trust, Kind: Write, Global: true}
)

func autopilotRoutes() []Route {
	return []Route{AutopilotHealthRead, AutopilotConfigRead, AutopilotConfigWrite}
}

// TextDuration is a duration that JSON has as a string, such as "1.5s".
type TextDuration time.Duration

// String returns the duration in the format of [time.Duration].
func (d TextDuration) String() string { return time.Duration(d).String() }

// MarshalText implements encoding.TextMarshaler.
func (d TextDuration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *TextDuration) UnmarshalText(text []byte) error {
	parsed, err := time.ParseDuration(string(text))
	*d = TextDuration(parsed)
	return err
}

// AutopilotConfig is the cluster-wide configuration of autopilot.
type AutopilotConfig struct {
	CleanupDeadServers      bool         // remove a dead server from Raft once it is replaced, or after a day
	MinQuorum               uint         // keep dead voters if fewer voters than this would remain
	LastContactThreshold    TextDuration // a server that has not heard from the leader for longer is unhealthy
	MaxTrailingLogs         uint64       // a server that lags by more entries is unhealthy, and is not promoted
	ServerStabilizationTime TextDuration // how long a server must have kept up before it is promoted to voter

	// DeadClientTimeout is how long a client without data may be down before it is removed from the
	// cluster. 0 means never.
	DeadClientTimeout TextDuration

	// These are settings of Nomad Enterprise, and must be false.
	EnableRedundancyZones, DisableUpgradeMigration, EnableCustomUpgrades bool

	CreateIndex, ModifyIndex uint64 // 0 until the configuration is first changed
}

// AutopilotHealth is the health of the servers in the Raft configuration.
type AutopilotHealth struct {
	Healthy          bool // all of them are
	FailureTolerance int  // voters that can fail without a loss of quorum
	Leader           cluster.ID
	Voters           []cluster.ID
	Servers          []ServerHealth
}

// ServerHealth is the health of one server.
type ServerHealth struct {
	ID          cluster.ID
	Name        string
	Address     string
	SerfStatus  string // alive, failed or left
	Version     string
	Leader      bool
	Voter       bool
	Healthy     bool
	Reason      string       `json:",omitempty"` // why it is unhealthy
	LastContact TextDuration // since it last heard from the leader; 0 if that is unknown
	LastTerm    uint64
	LastIndex   uint64
	StableSince time.Time // when SerfStatus last changed
}

// AutopilotConfig returns the configuration of autopilot.
func (c *Client) AutopilotConfig(ctx context.Context, q Query) (*AutopilotConfig, error) {
	out, _, err := read[*AutopilotConfig](ctx, c, AutopilotConfigRead.Path, q)
	return out, err
}

// SetAutopilotConfig replaces the configuration of autopilot if it still has config.ModifyIndex, and
// reports whether it did.
func (c *Client) SetAutopilotConfig(ctx context.Context, config AutopilotConfig) (updated bool, err error) {
	_, err = c.Put(ctx, AutopilotConfigWrite.Path, Query{}.with("cas", strconv.FormatUint(config.ModifyIndex, 10)), config, &updated)
	return updated, err
}

// AutopilotHealth returns the health of the servers. Unhealthy servers are not an error.
func (c *Client) AutopilotHealth(ctx context.Context, q Query) (*AutopilotHealth, error) {
	out, _, err := read[*AutopilotHealth](ctx, c, AutopilotHealthRead.Path, q.with("always_ok", "true"))
	return out, err
}
