// This file keeps former names of this package.

package server

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/state"
)

// Figure is a metric sample.
//
// Deprecated: Use [figure.Sample].
type Figure = figure.Sample

// Found is the former name of [Bootstrap].
//
// Deprecated: Use [Bootstrap].
func Found(dir, identityDir string, id cluster.ID, now time.Time) error {
	return Bootstrap(dir, identityDir, id, now)
}

// ErrAnew is the former name of [ErrRestart].
//
// Deprecated: Use [ErrRestart].
var ErrAnew = ErrRestart

// AskProgress is the former name of [QueryProgress].
//
// Deprecated: Use [QueryProgress].
func AskProgress(ctx context.Context, dialer *link.Dialer, id cluster.ID, epoch uint64) (Progress, error) {
	return QueryProgress(ctx, dialer, id, epoch)
}

// AskCopies is the former name of [QueryAllProgress].
//
// Deprecated: Use [QueryAllProgress].
func AskCopies(ctx context.Context, dialer *link.Dialer, servers []cluster.ID, epoch uint64) (map[cluster.ID]Progress, map[cluster.ID]error) {
	return QueryAllProgress(ctx, dialer, servers, epoch)
}

// FinishTakeOver is the former name of [FinishRestore].
//
// Deprecated: Use [FinishRestore].
func FinishTakeOver(dir, identityDir string) (taken bool, err error) {
	return FinishRestore(dir, identityDir)
}

// Unfit is the former name of [AuthUnsupportedReason].
//
// Deprecated: Use [AuthUnsupportedReason].
func Unfit(m cluster.Member) string {
	return AuthUnsupportedReason(m)
}

// Watched is the former name of [WithCommitFlag].
//
// Deprecated: Use [WithCommitFlag].
func Watched(ctx context.Context) (watched context.Context, committed *atomic.Bool) {
	return WithCommitFlag(ctx)
}

// Unseat is the former name of [Server.RemovePeer].
//
// Deprecated: Use [Server.RemovePeer].
func (s *Server) Unseat(ctx context.Context, id cluster.ID) error {
	return s.RemovePeer(ctx, id)
}

// Site is the former name of [Server.IssueAPICert].
//
// Deprecated: Use [Server.IssueAPICert].
func (s *Server) Site(names []string, addresses []net.IP, now time.Time) (*tls.Certificate, error) {
	return s.IssueAPICert(names, addresses, now)
}

// MayClose is the former name of [Server.CheckAuthSupported].
//
// Deprecated: Use [Server.CheckAuthSupported].
func (s *Server) MayClose() error {
	return s.CheckAuthSupported()
}

// Understood is the former name of [Server.CheckSupported].
//
// Deprecated: Use [Server.CheckSupported].
func (s *Server) Understood(needs state.Kind) error {
	return s.CheckSupported(needs)
}

// Spread is the former name of [Server.WaitForReplication].
//
// Deprecated: Use [Server.WaitForReplication].
func (s *Server) Spread(ctx context.Context, index uint64) {
	s.WaitForReplication(ctx, index)
}

// Lost is the former name of [Server.CAKeyProblem].
//
// Deprecated: Use [Server.CAKeyProblem].
func (s *Server) Lost() string {
	return s.CAKeyProblem()
}

// Reset is the former name of [Server.ACLResetIndex].
//
// Deprecated: Use [Server.ACLResetIndex].
func (s *Server) Reset() uint64 {
	return s.ACLResetIndex()
}

// GiveSubnet is the former name of [Server.AssignSubnet].
//
// Deprecated: Use [Server.AssignSubnet].
func (s *Server) GiveSubnet(ctx context.Context, node cluster.ID, request cluster.SubnetRequest) (given cluster.Subnet, err error) {
	return s.AssignSubnet(ctx, node, request)
}

// NoteBackup is the former name of [Server.RecordBackup].
//
// Deprecated: Use [Server.RecordBackup].
func (s *Server) NoteBackup(ctx context.Context, kept api.KeptBackup) error {
	return s.RecordBackup(ctx, kept)
}

// PassHandler is the former name of [Server.RelayHandler].
//
// Deprecated: Use [Server.RelayHandler].
func (s *Server) PassHandler() (path string, handler http.Handler) {
	return s.RelayHandler()
}

// ScalingLooks is the former name of [Server.AutoscalerStatuses].
//
// Deprecated: Use [Server.AutoscalerStatuses].
func (s *Server) ScalingLooks() []cluster.AutoscalerStatus {
	return s.AutoscalerStatuses()
}
