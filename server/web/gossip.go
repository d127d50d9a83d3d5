// This file implements Nomad's routes for an agent's server list, force-leave and gossip keys.

package web

import (
	"context"
	"encoding/base64"
	"slices"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// ServerList is an agent's list of servers.
type ServerList interface {
	// Addresses returns the RPC addresses of the servers.
	Addresses() []string
	// Add makes the agent reconnect through the server at an RPC address.
	Add(ctx context.Context, address string) error
}

// maxServerAddresses limits the addresses of one request, each of which is dialed.
const maxServerAddresses = 16

func (h *apiHandler) gossipEndpoints() map[api.Route]endpoint {
	all := map[api.Route]endpoint{api.AgentServersRead: {local: h.listServers}, api.AgentServersWrite: {local: h.addServers}}
	o, ok := h.Core.(membership)
	if !ok {
		return all
	}
	all[api.AgentForceLeave] = endpoint{audit: "force server to leave", write: func(r *request) (writeResult, error) { return writeResult{}, h.forceLeave(o, r) }}
	all[api.GossipKeysList] = endpoint{read: func(*request, *state.Snapshot) (readResult, error) {
		return readResult{[]state.Key{state.MetaKey(server.MetaKeyring)}, func(api.Meta) (any, error) { return o.GossipKeys() }}, nil
	}}
	editKeyring := func(action string, edit func(cluster.Keyring, []byte) (cluster.Keyring, error)) endpoint {
		return endpoint{audit: action, write: func(r *request) (writeResult, error) {
			key, err := r.gossipKey()
			if err != nil {
				return writeResult{}, err
			}
			return resultWithoutIndex(o.EditKeyring(r.Context(), func(ring cluster.Keyring) (cluster.Keyring, error) { return edit(ring, key) }))
		}}
	}
	all[api.GossipKeyInstall] = editKeyring("install gossip key", cluster.Keyring.Install)
	all[api.GossipKeyUse] = editKeyring("use gossip key", cluster.Keyring.Use)
	all[api.GossipKeyRemove] = editKeyring("remove gossip key", cluster.Keyring.Remove)
	return all
}

var errNoServerList = cluster.Errorf(cluster.CodeInvalid, "this agent has no list of servers")

func (h *apiHandler) listServers(*request) (any, error) {
	if h.Servers == nil {
		return nil, errNoServerList
	}
	return orEmpty(h.Servers.Addresses()), nil
}

// addServers fails only if no address leads to a server, because some servers may be down.
func (h *apiHandler) addServers(r *request) (any, error) {
	if h.Servers == nil {
		return nil, errNoServerList
	}
	addresses := r.query["address"]
	if len(addresses) == 0 || len(addresses) > maxServerAddresses {
		return nil, cluster.Errorf(cluster.CodeInvalid, "update the server list: specify 1 to %d servers with ?address=HOST:PORT", maxServerAddresses)
	}
	var failed []error
	for _, address := range addresses {
		if err := h.Servers.Add(r.Context(), address); err != nil {
			h.Logger.Warn("cannot add a server address", "err", err)
			failed = append(failed, err)
		}
	}
	if len(failed) == len(addresses) {
		return nil, cluster.Errorf(cluster.CodeInvalid, "update the server list: %v", failed[0])
	}
	return nil, nil
}

// forceLeave removes a failed server from Raft. It is added again if it comes back, unless ?prune
// also revoked its membership.
func (h *apiHandler) forceLeave(o membership, r *request) error {
	name := r.query.Get("node")
	if name == "" {
		return cluster.Errorf(cluster.CodeInvalid, "missing node to force leave: specify a server's name or ID with ?node")
	}
	prune, err := strconv.ParseBool(r.query.Get("prune"))
	if err != nil && r.query.Get("prune") != "" {
		return cluster.Errorf(cluster.CodeInvalid, "invalid prune value: expected true or false")
	}
	id, err := h.findServer(name)
	if err != nil {
		return err
	}
	r.auditObject("", name)
	if slices.ContainsFunc(h.Members().Members, func(m api.Member) bool { return m.Tags["id"] == id.String() && m.Status == "alive" }) {
		return cluster.Errorf(cluster.CodeInvalid, "force server %.100q to leave: it is alive: run `cluster leave` on it, or stop its agent first", name)
	}
	if err := checkRemovable(h.Core.Snapshot(), id); err != nil && prune {
		return err
	}
	if err := h.raftOperator().RemovePeer(r.Context(), id); err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
		return err
	}
	if !prune {
		return nil
	}
	return o.RemoveMember(r.Context(), r.requestID(), id)
}

// gossipKey decodes the key in the body, and names it in the audit entry by its fingerprint.
func (r *request) gossipKey() ([]byte, error) {
	var req api.GossipKeyRequest
	if err := r.decode("gossip key", &req); err != nil {
		return nil, err
	}
	key, err := base64.StdEncoding.DecodeString(req.Key)
	if err != nil || len(key) != cluster.KeyringKeySize {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read gossip key: expected %d bytes in base64, as `openssl rand -base64 %[1]d` prints", cluster.KeyringKeySize)
	}
	r.auditObject("", cluster.KeyName(key))
	return key, nil
}
