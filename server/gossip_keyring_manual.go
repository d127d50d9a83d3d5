// This file lets operators install, use and remove gossip keys by hand.

package server

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// keyringAckTimeout limits the wait for all live nodes to confirm a keyring.
const keyringAckTimeout = 5 * time.Second

// EditKeyring stores the result of edit, and waits for the live nodes to confirm it. It refuses
// while one lacks the current keyring, because skipping a stage would cut that node off. It must be
// called on the leader.
func (s *Server) EditKeyring(ctx context.Context, edit func(cluster.Keyring) (cluster.Keyring, error)) (*api.GossipKeys, error) {
	if err := s.CheckSupported(state.KindOperatorSettings); err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "change gossip keys: %w", err)
	}
	ring, old, err := currentKeyring(s.Snapshot())
	if err != nil {
		return nil, err
	}
	next, err := edit(*ring)
	if err != nil {
		return nil, err
	}
	if next.Version == ring.Version {
		return s.GossipKeys()
	}
	if missing := s.ca.awaitKeyringAcks(ctx, ring.Version); len(missing) > 0 {
		return nil, cluster.Errorf(cluster.CodeInvalid, "change gossip keys: node %s and %d others have not confirmed the current keys yet: try again shortly",
			cmp.Or(s.nodes.membersByID()[missing[0]].Name, missing[0].String()), len(missing)-1)
	}
	text, err := json.Marshal(next)
	if err != nil {
		return nil, err
	}
	if _, err := s.Apply(ctx, &state.SwapMeta{At: time.Now().UnixNano(), Swaps: []state.MetaSwap{{Key: MetaKeyring, Old: old, New: text}}}); err != nil {
		return nil, err
	}
	s.ca.awaitKeyringAcks(ctx, next.Version)
	return s.GossipKeys()
}

// awaitKeyringAcks returns the live nodes that have not confirmed the version within
// keyringAckTimeout.
func (ca *caManager) awaitKeyringAcks(ctx context.Context, version uint64) []cluster.ID {
	ctx, cancel := context.WithTimeout(ctx, keyringAckTimeout)
	defer cancel()
	for {
		missing := ca.keyringAcks.missing(ca.gossipMembers(), version)
		if len(missing) == 0 || ctx.Err() != nil {
			return missing
		}
		timeutil.Sleep(ctx, keyringPollInterval)
	}
}

// GossipKeys returns the gossip keys, and how many nodes have confirmed them to this server.
func (s *Server) GossipKeys() (*api.GossipKeys, error) {
	ring, _, err := currentKeyring(s.Snapshot())
	if err != nil {
		return nil, err
	}
	live, members := s.ca.gossipMembers(), s.nodes.membersByID()
	missing := s.ca.keyringAcks.missing(live, ring.Version)
	keys := &api.GossipKeys{Keys: map[string]int{}, NumNodes: len(live), Messages: map[string]string{}}
	for _, key := range ring.Keys {
		keys.Keys[base64.StdEncoding.EncodeToString(key)] = len(live) - len(missing)
	}
	for _, id := range missing {
		keys.Messages[cmp.Or(members[id].Name, id.String())] = "has not confirmed the current keys yet"
	}
	return keys, nil
}

// currentKeyring returns the keyring and its stored form. It fails with CodeUnavailable while there
// are no keys.
func currentKeyring(sn *state.Snapshot) (*cluster.Keyring, []byte, error) {
	ring, text, err := readMeta[cluster.Keyring](sn, MetaKeyring)
	if err == nil && ring == nil {
		err = cluster.Errorf(cluster.CodeUnavailable, "read gossip keys: the leader is still initializing: try again")
	}
	return ring, text, err
}
