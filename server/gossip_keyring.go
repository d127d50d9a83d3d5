// This file rotates the gossip encryption keys.

package server

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/state"
)

// MetaKeyring is the meta key of the gossip keyring, a cluster.Keyring.
const MetaKeyring = metakey.GossipKeyring

// keyringPollInterval is the time between checks whether all nodes have a new keyring.
const keyringPollInterval = 250 * time.Millisecond

// keyringAcks records which keyring version each node has reported. It exists only in the leader's
// memory. Nodes report their version with each blocking query for the next one, so a new leader
// learns it within 20 s. A node that was down gets the keyring the same way, over port 4647, which
// does not need gossip.
type keyringAcks struct {
	mu       sync.Mutex // guards held
	versions map[cluster.ID]uint64
}

func (k *keyringAcks) record(node cluster.ID, version uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.versions == nil {
		k.versions = map[cluster.ID]uint64{}
	}
	k.versions[node] = version
}

// missing returns the nodes that are not known to have the version or a later one.
func (k *keyringAcks) missing(nodes []cluster.ID, version uint64) []cluster.ID {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(nodes), func(id cluster.ID) bool { return k.versions[id] >= version })
}

// nextKeyring returns the next step of a key rotation, given the live nodes that do not have ring
// yet. ok is false if there is no step to take.
func nextKeyring(ring cluster.Keyring, missing []cluster.ID) (next cluster.Keyring, ok bool) {
	if len(missing) > 0 {
		return ring, false
	}
	return ring.Next()
}

// gossipMembers returns the nodes whose gossip must keep working during a key rotation: the members
// that are alive in gossip. Without gossip it returns this node.
func (ca *caManager) gossipMembers() []cluster.ID {
	if ca.nodes.members == nil {
		return []cluster.ID{ca.identity.ID()}
	}
	var ids []cluster.ID
	removed, _, _ := removedNodes(ca.state.snapshot()) // on error, no node counts as removed
	for _, m := range ca.nodes.members.Members() {
		if _, gone := slices.BinarySearchFunc(removed, m.Node, cluster.ID.Compare); m.State == cluster.MemberAlive && !m.Left && !gone {
			ids = append(ids, m.Node)
		}
	}
	slices.SortFunc(ids, cluster.ID.Compare)
	return ids
}

// runKeyRotation completes any gossip key rotation that has started, until ctx is done.
func (ca *caManager) runKeyRotation(ctx context.Context) error {
	for ctx.Err() == nil {
		sn := ca.state.snapshot()
		ring, text, err := readMeta[cluster.Keyring](sn, MetaKeyring)
		if err != nil {
			return err
		}
		if ring == nil || len(ring.Keys) < 2 || ring.Manual {
			if _, err := ca.state.store.Wait(ctx, sn.KeyIndex(state.MetaKey(MetaKeyring)), state.MetaKey(MetaKeyring)); err != nil && ctx.Err() == nil {
				return fmt.Errorf("wait for gossip keys: %w", err)
			}
			continue
		}
		next, ok := nextKeyring(*ring, ca.keyringAcks.missing(ca.gossipMembers(), ring.Version))
		if !ok {
			timeutil.Sleep(ctx, keyringPollInterval)
			continue
		}
		if err := ca.putKeyring(ctx, text, next); err != nil {
			return fmt.Errorf("rotate gossip keys: %w", err)
		}
		if len(next.Keys) == 1 {
			ca.logger.Info("gossip key rotated on all nodes; save a cluster backup now, because nodes cannot reach a server restored from an older one")
		}
	}
	return nil
}

// putKeyring replaces the keyring. Losing to a concurrent update is not an error.
func (ca *caManager) putKeyring(ctx context.Context, old []byte, next cluster.Keyring) error {
	text, err := json.Marshal(next)
	if err != nil {
		return err
	}
	_, err = ca.state.apply(ctx, &state.SwapMeta{At: time.Now().UnixNano(), Swaps: []state.MetaSwap{{Key: MetaKeyring, Old: old, New: text}}})
	if cluster.CodeOf(err) == cluster.CodeConflict {
		return nil
	}
	return err
}

// initialKeyring returns the keyring that the bootstrap server's gossip started with, or a new one.
func (ca *caManager) initialKeyring() cluster.Keyring {
	if ring, err := link.ReadKeyring(ca.identity.Dir()); err == nil {
		return ring
	}
	return newKeyring()
}

func newKeyring() cluster.Keyring { return cluster.Keyring{Version: 1, Keys: [][]byte{newGossipKey()}} }

func newGossipKey() []byte {
	key := make([]byte, cluster.KeyringKeySize)
	rand.Read(key)
	return key
}

// RotateKeyring starts a gossip key rotation, at most once per request ID. It must be called on the
// leader.
func (s *Server) RotateKeyring(ctx context.Context, request string) (*api.KeyringView, error) {
	return s.ca.rotateKeyring(ctx, request)
}

// rotateKeyring implements [Server.RotateKeyring].
func (ca *caManager) rotateKeyring(ctx context.Context, request string) (*api.KeyringView, error) {
	err := ca.state.updateMeta(ctx, metaUpdate{time.Now(), request, func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		ring, old, err := currentKeyring(sn)
		if err != nil {
			return nil, err
		}
		if ring.Manual {
			return nil, cluster.Errorf(cluster.CodeInvalid, "rotate gossip keys: a second key was installed by hand: remove the unused key first, with `nomad operator gossip keyring remove KEY`")
		}
		next, ok := ring.Rotate(newGossipKey())
		if !ok {
			return nil, cluster.Errorf(cluster.CodeRejected, "rotate gossip keys: a rotation is in progress: `cluster operator gossip keyring list` shows which nodes it is waiting for")
		}
		text, err := json.Marshal(next)
		if err != nil {
			return nil, fmt.Errorf("rotate gossip keys: %w", err)
		}
		return []state.MetaSwap{{Key: MetaKeyring, Old: old, New: text}}, nil
	}})
	if err != nil {
		return nil, err
	}
	return ca.keyringView()
}

// KeyringView returns the keyring in its API form.
func (s *Server) KeyringView() (*api.KeyringView, error) {
	return s.ca.keyringView()
}

// keyringView implements [Server.KeyringView].
func (ca *caManager) keyringView() (*api.KeyringView, error) {
	ring, _, err := readMeta[cluster.Keyring](ca.state.snapshot(), MetaKeyring)
	if err != nil {
		return nil, err
	}
	if ring == nil {
		return &api.KeyringView{Keys: []string{}}, nil
	}
	view := &api.KeyringView{Version: ring.Version, Keys: []string{}, Rotating: len(ring.Keys) > 1 && !ring.Manual}
	for _, key := range ring.Keys {
		view.Keys = append(view.Keys, cluster.KeyName(key))
	}
	if view.Rotating {
		view.Waiting = ca.keyringAcks.missing(ca.gossipMembers(), ring.Version)
	}
	return view, nil
}

// OwnKeyring returns the gossip keys and cluster settings that a node receives. It fails with
// CodeUnavailable while there are no keys.
func OwnKeyring(sn *state.Snapshot) (api.SelfKeyringResponse, error) {
	ring, _, err := currentKeyring(sn)
	if err != nil {
		return api.SelfKeyringResponse{}, err
	}
	removed, _, err := removedNodes(sn)
	return api.SelfKeyringResponse{Keyring: *ring, Removed: append([]cluster.ID{}, removed...), Closed: acl.IsEnforced(sn)}, err
}

// Holds records the keyring version that a node reports. It must be called on the leader.
func (s *Server) Holds(node cluster.ID, version uint64) {
	s.ca.keyringAcks.record(node, version)
}
