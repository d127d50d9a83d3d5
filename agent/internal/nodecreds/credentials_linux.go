// This file renews the node certificate and follows the rotation of gossip keys.

package nodecreds

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net"
	"time"

	"github.com/cluster/cluster/agent/gossip"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

// keyringQueryWait limits one blocking query, so that a new leader learns within that time which
// keys the node has.
const keyringQueryWait = 20 * time.Second

// Config configures [RenewCertificate] and [SyncKeyring].
type Config struct {
	Identity  *link.Identity
	API       *api.Client // authenticated as this node
	Directory *peers.Directory
	Gossip    *gossip.Gossip
	State     *State                                                               // updated by SyncKeyring
	Dial      func(ctx context.Context, network, address string) (net.Conn, error) // nil uses the host network
	Clock     *hostclock.Clock
	Logger    *slog.Logger
}

// RenewCertificate renews the node certificate before it expires, until ctx is done.
func RenewCertificate(ctx context.Context, c Config) error {
	return link.KeepCertificate(ctx, link.Renewal{Identity: c.Identity, Addresses: c.rpcAddresses, Dial: c.Dial, Clock: c.Clock, Logger: c.Logger,
		Ask: func(ctx context.Context, key []byte) ([]byte, error) {
			return c.API.RenewSelf(ctx, c.Identity.ID(), key)
		}})
}

// SyncKeyring installs new gossip keys from the servers until ctx is done. The same responses list
// the removed nodes and say whether authentication is required.
func SyncKeyring(ctx context.Context, c Config) error {
	return link.KeepKeyring(ctx, link.KeyringConfig{Dir: c.Identity.Dir(), Logger: c.Logger,
		Ask: func(ctx context.Context, index, held uint64) (link.KeyringUpdate, error) {
			resp, meta, err := c.API.OwnKeyring(ctx, c.Identity.ID(), held, api.Query{Index: index, Wait: keyringQueryWait})
			if err != nil {
				return link.KeyringUpdate{}, err
			}
			c.State.authRequired.Store(resp.Closed)
			return link.KeyringUpdate{Keyring: resp.Keyring, Removed: resp.Removed, Index: meta.Index}, nil
		},
		Install: func(ring cluster.Keyring) error { return c.Gossip.Rekey(ring.Keys) },
		Removed: func(ids []cluster.ID) {
			c.State.removed.Store(&ids)
			for _, id := range ids {
				c.Gossip.Forget(id)
			}
		}})
}

// rpcAddresses returns the known RPC addresses of servers, including those saved at join time.
func (c Config) rpcAddresses() []string {
	var all []string
	for _, id := range c.Directory.Servers() {
		if address, known := c.Directory.Address(id); known {
			all = append(all, address)
		}
	}
	cached, err := link.ReadServers(c.Identity.Dir())
	if err != nil {
		c.Logger.Debug("cannot read cached server addresses", "err", err)
	}
	for _, server := range cached {
		all = lists.AppendUnique(all, server.Address)
	}
	return all
}

// GossipKeys returns the node's saved gossip keys. Without any, it returns a random key, which the
// node uses until the servers send the real ones.
func GossipKeys(identity *link.Identity) [][]byte {
	ring, err := link.ReadKeyring(identity.Dir())
	if err == nil {
		return ring.Keys
	}
	key := make([]byte, cluster.KeyringKeySize)
	rand.Read(key)
	return [][]byte{key}
}
