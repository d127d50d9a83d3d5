package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// Teller is the former name of [EventFormatter].
//
// Deprecated: Use [EventFormatter].
type Teller = EventFormatter

// Told is the former name of [FormattedEvent].
//
// Deprecated: Use [FormattedEvent].
type Told = FormattedEvent

// Tell is the former name of [EventFormatter.Format].
//
// Deprecated: Use [EventFormatter.Format].
func (f *EventFormatter) Tell(e *Event) FormattedEvent {
	return f.Format(e)
}

// Verdict is the former name of [AuthzResult].
//
// Deprecated: Use [AuthzResult].
type Verdict = AuthzResult

// Sleeper is the former name of [IdleService].
//
// Deprecated: Use [IdleService].
type Sleeper = IdleService

// SelfSleepers is the former name of [SelfIdleServices].
//
// Deprecated: Use [SelfIdleServices].
var SelfSleepers = SelfIdleServices

// SelfSleepersResponse is the former name of [SelfIdleServicesResponse].
//
// Deprecated: Use [SelfIdleServicesResponse].
type SelfSleepersResponse = SelfIdleServicesResponse

// Sleepers is the former name of [Client.IdleServices].
//
// Deprecated: Use [Client.IdleServices].
func (c *Client) Sleepers(ctx context.Context, node cluster.ID, q Query) (*SelfIdleServicesResponse, error) {
	return c.IdleServices(ctx, node, q)
}

// SelfForebears is the former name of [SelfPreviousAllocs].
//
// Deprecated: Use [SelfPreviousAllocs].
var SelfForebears = SelfPreviousAllocs

// SelfForebearsRequest is the former name of [SelfPreviousAllocsRequest].
//
// Deprecated: Use [SelfPreviousAllocsRequest].
type SelfForebearsRequest = SelfPreviousAllocsRequest

// SelfForebearsResponse is the former name of [SelfPreviousAllocsResponse].
//
// Deprecated: Use [SelfPreviousAllocsResponse].
type SelfForebearsResponse = SelfPreviousAllocsResponse

// Forebears is the former name of [Client.PreviousAllocs].
//
// Deprecated: Use [Client.PreviousAllocs].
func (c *Client) Forebears(ctx context.Context, node, alloc cluster.ID, q Query) (*SelfPreviousAllocsResponse, error) {
	return c.PreviousAllocs(ctx, node, alloc, q)
}

// Program is the former name of [Binary].
//
// Deprecated: Use [Binary].
type Program = Binary

// Program is the former name of [Client.Binary].
//
// Deprecated: Use [Client.Binary].
func (c *Client) Program(ctx context.Context, node cluster.ID) (*Binary, error) {
	return c.Binary(ctx, node)
}

// ProgramChange is the former name of [BinaryUpgrade].
//
// Deprecated: Use [BinaryUpgrade].
type ProgramChange = BinaryUpgrade

// SendProgram is the former name of [Client.UploadBinary].
//
// Deprecated: Use [Client.UploadBinary].
func (c *Client) SendProgram(ctx context.Context, node cluster.ID, program []byte, from int) (int, error) {
	return c.UploadBinary(ctx, node, program, from)
}

// InstallProgram is the former name of [Client.InstallBinary].
//
// Deprecated: Use [Client.InstallBinary].
func (c *Client) InstallProgram(ctx context.Context, node cluster.ID, req ProgramInstallRequest) error {
	return c.InstallBinary(ctx, node, req)
}

// SelfTurn is the former name of [SelfRestartSlot].
//
// Deprecated: Use [SelfRestartSlot].
var SelfTurn = SelfRestartSlot

// SelfTurnRequest is the former name of [SelfRestartSlotRequest].
//
// Deprecated: Use [SelfRestartSlotRequest].
type SelfTurnRequest = SelfRestartSlotRequest

// SelfTurnResponse is the former name of [SelfRestartSlotResponse].
//
// Deprecated: Use [SelfRestartSlotResponse].
type SelfTurnResponse = SelfRestartSlotResponse

// Turn is the former name of [Client.RestartSlot].
//
// Deprecated: Use [Client.RestartSlot].
func (c *Client) Turn(ctx context.Context, node, alloc cluster.ID, q Query) (*SelfRestartSlotResponse, error) {
	return c.RestartSlot(ctx, node, alloc, q)
}

// NoteWrite is the former name of [AuditWrite].
//
// Deprecated: Use [AuditWrite].
var NoteWrite = AuditWrite

// WholeOf is the former name of [AllocViewOf].
//
// Deprecated: Use [AllocViewOf].
func WholeOf(a *cluster.Allocation, n *cluster.Node) AllocView {
	return AllocViewOf(a, n)
}

// ShowsToken is the former name of [Client.HasToken].
//
// Deprecated: Use [Client.HasToken].
func (c *Client) ShowsToken() bool {
	return c.HasToken()
}

// LeavingNode is the former name of [Client.PreviewDrain].
//
// Deprecated: Use [Client.PreviewDrain].
func (c *Client) LeavingNode(ctx context.Context, id cluster.ID) ([]cluster.Move, error) {
	return c.PreviewDrain(ctx, id)
}

// ScalingLooks is the former name of [Client.AutoscalerStatuses].
//
// Deprecated: Use [Client.AutoscalerStatuses].
func (c *Client) ScalingLooks(ctx context.Context, q Query) ([]cluster.AutoscalerStatus, error) {
	return c.AutoscalerStatuses(ctx, q)
}

// SiteFor is the former name of [Client.IssueAPICert].
//
// Deprecated: Use [Client.IssueAPICert].
func (c *Client) SiteFor(ctx context.Context, node cluster.ID, key []byte) ([]byte, error) {
	return c.IssueAPICert(ctx, node, key)
}

// TradeOneTime is the former name of [Client.ExchangeOneTimeToken].
//
// Deprecated: Use [Client.ExchangeOneTimeToken].
func (c *Client) TradeOneTime(ctx context.Context, secret string) (*cluster.ACLToken, error) {
	return c.ExchangeOneTimeToken(ctx, secret)
}

// Oddities is the former name of [ClusterView.Problems].
//
// Deprecated: Use [ClusterView.Problems].
func (v *ClusterView) Oddities() []string {
	return v.Problems()
}

// ProgramTried is the former name of [UpgradePending].
//
// Deprecated: Use [UpgradePending].
const ProgramTried = UpgradePending

// ProgramKept is the former name of [UpgradeComplete].
//
// Deprecated: Use [UpgradeComplete].
const ProgramKept = UpgradeComplete

// ProgramBack is the former name of [UpgradeRolledBack].
//
// Deprecated: Use [UpgradeRolledBack].
const ProgramBack = UpgradeRolledBack
