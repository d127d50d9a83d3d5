// This file describes a shared volume on its page, and releases its claims.

package ui

import (
	"context"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/api"
)

type shareSection struct {
	Location, Directory, Options string
	Failover                     cluster.VolumeFailover
	Incomplete                   bool
	Claims                       []claimRow
	Failures                     []shareFailureRow
	MayRelease                   bool // the user may, and a claim is Releasable
}

type claimRow struct {
	cluster.ShareClaim
	Expiry, Risk string
	Down         bool
	Releasable   bool // its node is not known to be up
}

type shareFailureRow struct {
	NodeID      cluster.ID
	Node, Cause string
	Since       int64
}

func (pr *pageRequest) describeShare(ctx context.Context, v *cluster.Volume, failing []*cluster.Node) *shareSection {
	s := &shareSection{Location: v.Share.String(), Directory: v.Sharing.Directory, Options: strings.Join(v.Share.Options, ","),
		Failover: v.Failover, Incomplete: v.Sharing.Incomplete}
	for _, claim := range v.Sharing.Claims {
		node, _, err := pr.Node(ctx, claim.NodeID, api.Query{Stale: true}) // fails if the user may not read nodes
		row := claimRow{ShareClaim: claim, Expiry: volumestatus.Expiry(v, claim), Risk: volumestatus.ReleaseRisk(claim)}
		row.Down = cluster.CodeOf(err) == cluster.CodeNotFound || err == nil && !node.Alive()
		row.Releasable = row.Down || err != nil
		s.Claims, s.MayRelease = append(s.Claims, row), s.MayRelease || row.Releasable
	}
	if s.MayRelease {
		s.MayRelease, _ = pr.May(ctx, api.WriteVolume, v.Namespace, "")
	}
	for _, node := range failing {
		if failure := v.ShareFailure(node); failure != nil {
			s.Failures = append(s.Failures, shareFailureRow{node.ID, node.Name, failure.Cause, failure.Since * 1e9})
		}
	}
	return s
}

// blocksFailover reports whether a node that is down keeps a single-node claim indefinitely.
func (s *shareSection) blocksFailover(v *cluster.Volume) bool {
	for _, row := range s.Claims {
		if _, expires := v.ReleaseAfter(row.ShareClaim); row.Down && !expires && row.Mode.Includes(cluster.ClaimSingleNode) {
			return true
		}
	}
	return false
}

// releaseVolume never forces the release, so the servers refuse it if the node has returned.
func releaseVolume(v *pageRequest) error {
	id, err := cluster.ParseID(v.PathValue("volume"))
	if err != nil {
		return err
	}
	node, err := cluster.ParseID(v.PostFormValue("node"))
	if err != nil {
		return err
	}
	if v.PostFormValue("off") == "" {
		return cluster.Errorf(cluster.CodeInvalid, "release volume: confirm that the node is powered off")
	}
	ctx, cancel := v.withTimeout()
	defer cancel()
	if _, err := v.ReleaseVolume(ctx, id, node, false); err != nil {
		return err
	}
	return v.redirect(volumeURL(id))
}
