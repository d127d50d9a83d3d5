// This file implements joining: join tokens, member records, certificate renewal and member
// removal.

package server

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/state"
)

// MetaRemoved is the meta key of the removed members, an ascending []cluster.ID.
const MetaRemoved = metakey.Removed

const (
	defaultTokenTTL = time.Hour
	maxTokenTTL     = 365 * 24 * time.Hour
	// joinTokenRetention is how long an expired token is kept, so that its user gets a precise
	// error.
	joinTokenRetention = 7 * 24 * time.Hour
	maxTokens          = 1000
	maxNodeName        = 128
)

// tokenRecord is a join token as stored in the state, without its secret.
type tokenRecord struct {
	ID      string // link.Token.Name
	Role    pki.Role
	Hash    []byte // SHA-256 of the secret
	Made    int64  // Unix nanoseconds
	Expires int64
	Limited bool
	Uses    int   // remaining uses, if Limited
	Rotated int64 // when the token was revoked, or 0
	// MadeBy and RotatedBy are the IDs of the requests that created and revoked the token, or "" if
	// the request had no ID.
	MadeBy    string `json:",omitempty"`
	RotatedBy string `json:",omitempty"`
}

// memberRecord is a node that the cluster trusts.
type memberRecord struct {
	ID     cluster.ID
	Name   string
	Role   pki.Role
	Key    []byte // SHA-256 of its public key
	Joined int64  // Unix nanoseconds
	Token  string // ID of the join token, or "" for the bootstrap server
}

// Admission is a join request, as the server that received it forwards it to the leader.
type Admission struct {
	Node  cluster.ID
	Name  string
	Role  pki.Role
	Token string // link.Token.Name
	Hash  []byte // SHA-256 of the secret that the node presented
	Key   []byte // public key, DER; the node has proven that it holds the private key
}

func (a *Admission) validate() error {
	switch {
	case a.Node.IsZero():
		return cluster.Errorf(cluster.CodeInvalid, "join: missing or invalid node ID")
	case a.Name == "" || len(a.Name) > maxNodeName || strings.ContainsFunc(a.Name, unicode.IsControl):
		return cluster.Errorf(cluster.CodeInvalid, "join: a node name must be 1 to %d bytes without control characters: choose another with -name", maxNodeName)
	case a.Role != pki.RoleServer && a.Role != pki.RoleClient:
		return cluster.Errorf(cluster.CodeInvalid, "join: the role must be server or client, got %.20q", a.Role)
	}
	return nil
}

// joinState is the part of the state that decides one join request.
type joinState struct {
	token      *tokenRecord
	member     *memberRecord
	rawToken   []byte // as stored
	rawMember  []byte
	rawRemoved []byte
	removed    []cluster.ID
}

// joinTokenError returns the error for a rejected join token. role is the role that a replacement
// token needs.
func joinTokenError(role pki.Role, why string) error {
	return cluster.Errorf(cluster.CodeForbidden, "%s: create a new one on a server with `cluster join-token %s`", why, role)
}

// decideJoin returns the meta changes that admit the node, or the reason for rejecting it. It is
// called again after a conflict, so two joins cannot share a token's last use, and a revocation
// stops a join in progress.
//
// A token use is consumed per node, not per request. The node saves its key before it sends the
// request, and can repeat the request with that key for free. A known ID with a different key
// indicates a copied disk.
func decideJoin(f joinState, a *Admission, now time.Time) ([]state.MetaSwap, error) {
	if err := a.validate(); err != nil {
		return nil, err
	}
	t := f.token
	switch {
	case t == nil:
		return nil, joinTokenError(a.Role, "the token is unknown to this cluster, or expired long ago")
	case !bytes.Equal(t.Hash, a.Hash):
		return nil, joinTokenError(a.Role, "the token's secret is wrong")
	case t.Rotated != 0:
		return nil, joinTokenError(a.Role, "the token was revoked at "+formatTime(t.Rotated))
	case t.Role != a.Role:
		return nil, joinTokenError(a.Role, fmt.Sprintf("the token is for role %s, but this node is joining as a %s", t.Role, a.Role))
	}
	key := sha256.Sum256(a.Key)
	if m := f.member; m != nil && !bytes.Equal(m.Key, key[:]) {
		return nil, cluster.Errorf(cluster.CodeConflict, "node ID %s is already in use: node %q joined with it at %s, with a different key: if this data directory was copied "+
			"from that node, run `cluster node repair -new-node`; if that node is permanently gone, or is this one and has lost its key, "+
			"run `cluster operator member remove %s` on a server first",
			a.Node, m.Name, formatTime(m.Joined), a.Node)
	} else if m != nil && m.Role == a.Role && m.Token == t.ID {
		return nil, nil // the response to its first request was lost
	}
	switch {
	case now.UnixNano() >= t.Expires:
		return nil, joinTokenError(a.Role, "the token expired at "+formatTime(t.Expires))
	case timeutil.IsFromTheFuture(time.Unix(0, t.Made), now):
		return nil, joinTokenError(a.Role, "the token is dated "+formatTime(t.Made)+", so the leader's clock was wrong then, or is now")
	case t.Limited && t.Uses == 0:
		return nil, joinTokenError(a.Role, "the token has reached its use limit")
	}
	return admissionSwaps(f, a, now, key[:])
}

// admissionSwaps returns the meta changes that make the node a member.
func admissionSwaps(f joinState, a *Admission, now time.Time, key []byte) ([]state.MetaSwap, error) {
	member, err := json.Marshal(memberRecord{ID: a.Node, Name: a.Name, Role: a.Role, Key: key, Joined: now.UnixNano(), Token: a.Token})
	if err != nil {
		return nil, fmt.Errorf("write member: %w", err)
	}
	swaps := []state.MetaSwap{{Key: metakey.MemberPrefix + a.Node.String(), Old: f.rawMember, New: member}}
	token := *f.token
	if token.Limited {
		token.Uses--
	}
	// An unlimited token is swapped too, to detect a concurrent revocation.
	text, err := json.Marshal(token)
	if err != nil {
		return nil, fmt.Errorf("write join token: %w", err)
	}
	swaps = append(swaps, state.MetaSwap{Key: metakey.JoinTokenPrefix + token.ID, Old: f.rawToken, New: text})
	if i, gone := slices.BinarySearchFunc(f.removed, a.Node, cluster.ID.Compare); gone {
		swaps = append(swaps, removedSwap(f.rawRemoved, slices.Delete(slices.Clone(f.removed), i, i+1)))
	}
	return swaps, nil
}

func removedSwap(old []byte, removed []cluster.ID) state.MetaSwap {
	text, err := json.Marshal(removed)
	if err != nil || len(removed) == 0 {
		text = nil // encoding IDs cannot fail
	}
	return state.MetaSwap{Key: MetaRemoved, Old: old, New: text}
}

// markRemoved returns the change that adds a node to the list of removed nodes, or nothing if it is
// already listed.
func markRemoved(sn *state.Snapshot, node cluster.ID) ([]state.MetaSwap, error) {
	removed, text, err := removedNodes(sn)
	i, found := slices.BinarySearchFunc(removed, node, cluster.ID.Compare)
	if err != nil || found {
		return nil, err
	}
	return []state.MetaSwap{removedSwap(text, slices.Insert(slices.Clone(removed), i, node))}, nil
}

func formatTime(nanoseconds int64) string {
	return time.Unix(0, nanoseconds).UTC().Format(time.RFC3339)
}

// removedNodes returns the removed nodes in ascending order, and the raw meta value.
func removedNodes(sn *state.Snapshot) ([]cluster.ID, []byte, error) {
	ids, text, err := readMeta[[]cluster.ID](sn, MetaRemoved)
	if ids == nil || err != nil {
		return nil, nil, err
	}
	return *ids, text, nil
}

func loadJoinState(sn *state.Snapshot, a *Admission) (f joinState, err error) {
	if f.token, f.rawToken, err = readMeta[tokenRecord](sn, metakey.JoinTokenPrefix+a.Token); err != nil {
		return f, err
	}
	if f.member, f.rawMember, err = readMeta[memberRecord](sn, metakey.MemberPrefix+a.Node.String()); err != nil {
		return f, err
	}
	f.removed, f.rawRemoved, err = removedNodes(sn)
	return f, err
}

// Admit makes a node a member. It must be called on the leader.
func (s *Server) Admit(ctx context.Context, a *Admission) (*link.JoinResponse, error) {
	return s.ca.admit(ctx, a)
}

// admit implements [Server.Admit].
func (ca *caManager) admit(ctx context.Context, a *Admission) (*link.JoinResponse, error) {
	public, err := pki.ParsePublic(a.Key)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "join: %w", err)
	}
	authority, err := ca.openForIssuing()
	if err != nil {
		return nil, err
	}
	ring, _, err := readMeta[cluster.Keyring](ca.state.snapshot(), MetaKeyring)
	if err == nil && ring == nil {
		err = cluster.Errorf(cluster.CodeUnavailable, "join: the leader is still initializing: try again")
	}
	if err != nil {
		return nil, err
	}
	now := ca.clock.Now()
	err = ca.state.updateMeta(ctx, metaUpdate{now: now, decide: func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		f, err := loadJoinState(sn, a)
		if err != nil {
			return nil, err
		}
		return decideJoin(f, a, now)
	}})
	if err != nil {
		return nil, err
	}
	certificate, err := authority.Issue(a.Node, a.Role, public, now)
	if err != nil {
		return nil, err
	}
	ca.logger.Info("node joined as "+string(a.Role), "node", a.Node)
	return &link.JoinResponse{Certificate: string(certificate), Authority: string(authority.PEM()), Servers: ca.serverAddresses(), Keyring: *ring, Time: now.UnixNano()}, nil
}

// openForIssuing returns the CA. It fails with CodeUnavailable while this server does not have the
// CA key.
func (ca *caManager) openForIssuing() (*pki.Authority, error) {
	authority, err := ca.keys.open()
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "the leader cannot issue certificates: %w", err)
	}
	return authority, nil
}

// serverAddresses returns the addresses of the servers. Servers that are alive in gossip come
// first.
func (ca *caManager) serverAddresses() []link.ServerAddress {
	var alive, others []link.ServerAddress
	members := ca.nodes.membersByID()
	configuration := ca.raftNode.raft.GetConfiguration()
	if configuration.Error() != nil {
		return nil
	}
	for _, server := range configuration.Configuration().Servers {
		id, err := cluster.ParseID(string(server.ID))
		if err != nil {
			continue
		}
		at := link.ServerAddress{ID: id, Address: ca.nodes.addressOf(id)}
		if at.Address == "" {
			continue
		}
		if ca.nodes.gossipAddress != nil {
			at.Gossip = ca.nodes.gossipAddress(id)
		}
		if id == ca.identity.ID() || members[id].State == cluster.MemberAlive {
			alive = append(alive, at)
		} else if server.Suffrage == raft.Voter {
			others = append(others, at)
		}
	}
	return append(alive, others...)
}

// Removed reports whether the node was removed from the cluster. It is meant for link.PortConfig.
func (s *Server) Removed(id cluster.ID) bool {
	return s.state.isRemoved(id)
}

// isRemoved implements [Server.Removed].
func (sc *stateClient) isRemoved(id cluster.ID) bool {
	removed, _, err := removedNodes(sc.snapshot())
	_, found := slices.BinarySearchFunc(removed, id, cluster.ID.Compare)
	return err == nil && found
}

// CheckTrusted returns an error if the node was removed from the cluster. Such a node may still
// have open connections.
func CheckTrusted(sn *state.Snapshot, node cluster.ID) error {
	if sn.Meta(MetaRemoved) == nil || node.IsZero() {
		return nil
	}
	removed, _, err := removedNodes(sn)
	if _, found := slices.BinarySearchFunc(removed, node, cluster.ID.Compare); err != nil || !found {
		return err
	}
	return cluster.Errorf(cluster.CodeForbidden, "node %s was removed from the cluster: to rejoin, stop its agent and run `cluster node repair -join TOKEN` on it", node)
}

// MakeToken creates a join token, revokes others, or both. Repeating a request returns the same
// response, even from another leader. It must be called on the leader.
func (s *Server) MakeToken(ctx context.Context, request string, r api.JoinTokenRequest) (*api.JoinToken, error) {
	return s.ca.createJoinToken(ctx, request, r)
}

// createJoinToken implements [Server.MakeToken].
func (ca *caManager) createJoinToken(ctx context.Context, request string, r api.JoinTokenRequest) (*api.JoinToken, error) {
	r.TTL = cmp.Or(r.TTL, defaultTokenTTL)
	role := pki.Role(r.Role)
	switch {
	case role != pki.RoleServer && role != pki.RoleClient && !(r.Rotate && r.Role == api.RoleAll):
		return nil, cluster.Errorf(cluster.CodeInvalid, "create join token: invalid role %.20q: expected server or client (or all, to revoke all tokens with -rotate)", r.Role)
	case r.TTL < time.Second || r.TTL > maxTokenTTL:
		return nil, cluster.Errorf(cluster.CodeInvalid, "create join token: invalid TTL %s: expected 1s to %s", r.TTL, maxTokenTTL)
	case r.Uses < 0 || r.Uses > 1_000_000:
		return nil, cluster.Errorf(cluster.CodeInvalid, "create join token: invalid number of uses %d: expected 1 to 1000000, or 0 for unlimited", r.Uses)
	}
	authority, err := ca.openForIssuing()
	if err != nil {
		return nil, err
	}
	now := ca.clock.Now()
	request = cmp.Or(request, rand.Text())
	err = ca.state.updateMeta(ctx, metaUpdate{now, request, func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		swaps, err := pruneAndRevokeTokens(sn, request, r, now, ca.isClockConfirmed())
		if err != nil || r.Role == api.RoleAll {
			return swaps, err
		}
		var id [8]byte
		rand.Read(id[:])
		token := link.Token{ID: id}
		if token.Secret, err = tokenSecret(authority, id); err != nil {
			return nil, err
		}
		hash := sha256.Sum256(token.Secret[:])
		text, err := json.Marshal(tokenRecord{ID: token.Name(), Role: role, Hash: hash[:], Made: now.UnixNano(), MadeBy: request,
			Expires: now.Add(r.TTL).Truncate(time.Second).UnixNano(), Limited: r.Uses > 0, Uses: r.Uses})
		return append(swaps, state.MetaSwap{Key: metakey.JoinTokenPrefix + token.Name(), New: text}), err
	}})
	if err != nil {
		return nil, err
	}
	return ca.joinTokenResponse(authority, request, r, now)
}

// tokenSecret returns the secret of the token with the given ID. It is derived from the CA key, so
// that every leader can compute it and the state need not store it.
func tokenSecret(authority *pki.Authority, id [8]byte) (secret [16]byte, err error) {
	derived, err := authority.Derive("cluster join token "+hex.EncodeToString(id[:]), len(secret))
	copy(secret[:], derived)
	return secret, err
}

// joinTokenResponse builds, from the state, the response to the request that created or revoked
// tokens.
func (ca *caManager) joinTokenResponse(authority *pki.Authority, request string, r api.JoinTokenRequest, now time.Time) (*api.JoinToken, error) {
	out := &api.JoinToken{Role: r.Role}
	recent := func(at int64) bool { return now.UnixNano()-at < state.RequestWindow }
	var created *tokenRecord
	for key, text := range ca.state.snapshot().Metas(metakey.JoinTokenPrefix) {
		var t tokenRecord
		if err := json.Unmarshal(text, &t); err != nil {
			return nil, fmt.Errorf("read %q from the state: %w", key, err)
		}
		if t.RotatedBy == request && recent(t.Rotated) && t.Rotated < t.Expires {
			out.Rotated++
		}
		if t.MadeBy == request && recent(t.Made) {
			created = &t
		}
	}
	switch {
	case created != nil:
		return out, ca.fillToken(out, authority, created, r.Uses)
	case r.Role != api.RoleAll:
		return nil, cluster.Errorf(cluster.CodeConflict, "create join token: this request already created a token that is no longer valid: use another %s", api.HeaderRequestID)
	}
	return out, nil
}

// fillToken writes the token for the record into the response.
func (ca *caManager) fillToken(out *api.JoinToken, authority *pki.Authority, t *tokenRecord, uses int) error {
	token := link.Token{Role: t.Role, Authority: pki.Fingerprint(authority.Certificate), Expires: time.Unix(0, t.Expires).UTC()}
	id, err := hex.DecodeString(t.ID)
	if err != nil || copy(token.ID[:], id) != len(token.ID) {
		return fmt.Errorf("read join token %.40q from the state: missing ID", t.ID)
	}
	if token.Secret, err = tokenSecret(authority, token.ID); err != nil {
		return err
	}
	for _, server := range ca.serverAddresses() {
		token.Addresses = append(token.Addresses, server.Address)
	}
	out.Token, out.ID, out.Role, out.Expires, out.Uses = token.Text(), token.Name(), string(t.Role), token.Expires, uses
	return nil
}

// pruneAndRevokeTokens returns the changes that delete long-expired tokens if prune is set and, if
// requested, revoke others.
func pruneAndRevokeTokens(sn *state.Snapshot, request string, r api.JoinTokenRequest, now time.Time, prune bool) (swaps []state.MetaSwap, err error) {
	valid := 0
	for key, text := range sn.Metas(metakey.JoinTokenPrefix) {
		var t tokenRecord
		if err := json.Unmarshal(text, &t); err != nil {
			return nil, fmt.Errorf("read %q from the state: %w", key, err)
		}
		if prune && now.Sub(time.Unix(0, t.Expires)) > joinTokenRetention {
			swaps = append(swaps, state.MetaSwap{Key: key, Old: text})
			continue
		}
		if t.Rotated == 0 && now.UnixNano() < t.Expires && !(t.Limited && t.Uses == 0) {
			valid++
		}
		if !r.Rotate || t.Rotated != 0 || r.Role != api.RoleAll && t.Role != pki.Role(r.Role) {
			continue
		}
		t.Rotated, t.RotatedBy = now.UnixNano(), request
		next, err := json.Marshal(t)
		if err != nil {
			return nil, fmt.Errorf("write join token: %w", err)
		}
		swaps = append(swaps, state.MetaSwap{Key: key, Old: text, New: next})
	}
	if valid >= maxTokens && !r.Rotate {
		return nil, cluster.Errorf(cluster.CodeRejected, "create join token: too many valid tokens (%d): create one with more -uses, or revoke the old ones with -rotate", valid)
	}
	return swaps, nil
}

// Certify issues a new certificate for a member's key, which must be the key that it joined with.
// Only membership matters: a node that was offline for a year gets a certificate, and a removed
// node does not. It must be called on the leader.
func (s *Server) Certify(ctx context.Context, node cluster.ID, r *api.SelfRenewRequest) (*api.SelfRenewResponse, error) {
	return s.ca.renewMemberCert(ctx, node, r)
}

// renewMemberCert implements [Server.Certify].
func (ca *caManager) renewMemberCert(ctx context.Context, node cluster.ID, r *api.SelfRenewRequest) (*api.SelfRenewResponse, error) {
	if err := ca.readmit(ctx, node, r); err != nil {
		return nil, err
	}
	member, err := ca.lookupMember(node)
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256(r.Key)
	if !bytes.Equal(member.Key, sum[:]) {
		return nil, cluster.Errorf(cluster.CodeForbidden, "node %s joined the cluster with a different key", node)
	}
	public, err := pki.ParsePublic(r.Key)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "%w", err)
	}
	authority, err := ca.openForIssuing()
	if err != nil {
		return nil, err
	}
	now := ca.clock.Now()
	certificate, err := authority.Issue(node, member.Role, public, now)
	if err != nil {
		return nil, err
	}
	return &api.SelfRenewResponse{Certificate: string(certificate), Time: now.UnixNano()}, nil
}

// recoveryRecord is the time and epoch at which the cluster was restored from a backup or recovered
// from one server's copy.
type recoveryRecord struct {
	Epoch uint64
	At    int64 // Unix nanoseconds
}

// mayHaveUnknownMembers reports whether the cluster may have members that the state does not know.
// Such nodes joined after the restored backup was written, and their certificates are still valid.
func mayHaveUnknownMembers(sn *state.Snapshot, now time.Time) (since time.Time, is bool) {
	from, _, err := readMeta[recoveryRecord](sn, metakey.Recovered)
	if err != nil || from == nil {
		return since, false
	}
	since = time.Unix(0, from.At)
	return since, now.Before(since.Add(pki.LeafLifetime))
}

// readmit restores the member record of a node that the state does not know. The node's
// certificate, issued before the restore, proves its role and key.
func (ca *caManager) readmit(ctx context.Context, node cluster.ID, r *api.SelfRenewRequest) error {
	if r.Certificate == nil || ca.state.snapshot().Meta(metakey.MemberPrefix+node.String()) != nil {
		return nil
	}
	certificate, err := x509.ParseCertificate(r.Certificate)
	if err != nil || certificate.CheckSignatureFrom(ca.identity.Authority()) != nil {
		return cluster.Errorf(cluster.CodeForbidden, "the certificate of node %s was not issued by this cluster", node)
	}
	id, role, ok := pki.Identity(certificate)
	if !ok || id != node || !bytes.Equal(certificate.RawSubjectPublicKeyInfo, r.Key) {
		return cluster.Errorf(cluster.CodeForbidden, "the certificate of node %s does not belong to it", node)
	}
	key, now := sha256.Sum256(r.Key), time.Now()
	name := ca.nodes.membersByID()[node].Name // for a server that is not also a client, and so does not register
	return ca.state.updateMeta(ctx, metaUpdate{now: now, decide: func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		since, possible := mayHaveUnknownMembers(sn, now)
		if !possible || certificate.NotAfter.Before(since) || certificate.NotAfter.Add(-pki.LeafLifetime).After(since.Add(time.Hour)) || // allow for clock skew
			sn.Meta(metakey.MemberPrefix+node.String()) != nil || CheckTrusted(sn, node) != nil {
			return nil, nil
		}
		if known := sn.Node(node); known != nil {
			name = known.Name
		} else if name == "" {
			return nil, nil
		}
		text, err := json.Marshal(memberRecord{ID: node, Name: name, Role: role, Key: key[:], Joined: now.UnixNano()})
		if err != nil {
			return nil, fmt.Errorf("write member: %w", err)
		}
		return []state.MetaSwap{{Key: metakey.MemberPrefix + node.String(), New: text}}, nil
	}})
}

// lookupMember returns the node's member record. It fails with CodeForbidden if the node is not a
// member.
func (ca *caManager) lookupMember(node cluster.ID) (*memberRecord, error) {
	if err := CheckTrusted(ca.state.snapshot(), node); err != nil {
		return nil, err
	}
	member, _, err := readMeta[memberRecord](ca.state.snapshot(), metakey.MemberPrefix+node.String())
	if err == nil && member == nil {
		err = cluster.Errorf(cluster.CodeForbidden, "node %s is not a member of the cluster: join it with a token", node)
	}
	return member, err
}

// SealFor stores the CA key encrypted with the given server's seal key. It must be called on the
// leader.
func (s *Server) SealFor(ctx context.Context, node cluster.ID, key []byte) error {
	return s.ca.sealKeyFor(ctx, node, key)
}

// sealKeyFor implements [Server.SealFor].
func (ca *caManager) sealKeyFor(ctx context.Context, node cluster.ID, key []byte) error {
	member, err := ca.lookupMember(node)
	if err != nil {
		return err
	}
	if member.Role != pki.RoleServer {
		return cluster.Errorf(cluster.CodeForbidden, "node %s is not a server and cannot issue certificates", node)
	}
	if len(key) != sealKeySize {
		return cluster.Errorf(cluster.CodeInvalid, "a seal key must be %d bytes, got %d", sealKeySize, len(key))
	}
	authority, err := ca.openForIssuing()
	if err != nil {
		return err
	}
	at := metakey.CAKeyPrefix + node.String()
	if sealed := ca.state.snapshot().Meta(at); sealed != nil {
		if _, err := pki.Unseal(authority.PEM(), sealed, key); err == nil {
			return nil
		}
	}
	sealed, err := authority.Seal(key)
	if err != nil {
		return err
	}
	_, err = ca.state.apply(ctx, &state.SetMeta{At: time.Now().UnixNano(), Key: at, Value: sealed})
	return err
}

// RemoveMember revokes a node's membership, so that it can neither connect nor renew its
// certificate. Its allocations and its Raft membership are cleaned up elsewhere. It must be called
// on the leader.
func (s *Server) RemoveMember(ctx context.Context, request string, node cluster.ID) error {
	return s.ca.removeMember(ctx, request, node)
}

// removeMember implements [Server.RemoveMember].
func (ca *caManager) removeMember(ctx context.Context, request string, node cluster.ID) error {
	return ca.state.updateMeta(ctx, metaUpdate{time.Now(), request, func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		member, text, err := readMeta[memberRecord](sn, metakey.MemberPrefix+node.String())
		if err != nil {
			return nil, err
		}
		if _, possible := mayHaveUnknownMembers(sn, time.Now()); member == nil && !possible && sn.Node(node) == nil {
			return nil, cluster.Errorf(cluster.CodeNotFound, "remove node %s: not a member of the cluster", node)
		}
		if node == ca.identity.ID() {
			return nil, cluster.Errorf(cluster.CodeRejected, "remove node %s: it is the leader: run `cluster leave` on it, or stop it first", node)
		}
		swaps, err := markRemoved(sn, node)
		if err != nil {
			return nil, err
		}
		if member != nil {
			swaps = append(swaps, state.MetaSwap{Key: metakey.MemberPrefix + node.String(), Old: text})
		}
		if at := metakey.CAKeyPrefix + node.String(); sn.Meta(at) != nil {
			swaps = append(swaps, state.MetaSwap{Key: at, Old: sn.Meta(at)})
		}
		return swaps, nil
	}})
}

// ListTrusted returns the members in their API form.
func ListTrusted(sn *state.Snapshot) ([]api.Trusted, error) {
	list := []api.Trusted{}
	for key, text := range sn.Metas(metakey.MemberPrefix) {
		var m memberRecord
		if err := json.Unmarshal(text, &m); err != nil {
			return nil, fmt.Errorf("read %q from the state: %w", key, err)
		}
		list = append(list, api.Trusted{ID: m.ID, Name: m.Name, Role: string(m.Role), Key: hex.EncodeToString(m.Key), Joined: time.Unix(0, m.Joined).UTC()})
	}
	return list, nil
}

// initTrust stores the records that joining depends on: this server's membership and the first
// gossip key.
func (ca *caManager) initTrust(ctx context.Context) error {
	identity, now := ca.identity, time.Now()
	key, err := identity.PublicDER()
	if err != nil {
		return fmt.Errorf("write member: %w", err)
	}
	sum := sha256.Sum256(key)
	return ca.state.updateMeta(ctx, metaUpdate{now: now, decide: func(sn *state.Snapshot) (swaps []state.MetaSwap, err error) {
		if from, text, err := readMeta[recoveryRecord](sn, metakey.Recovered); err != nil {
			return nil, err
		} else if epoch := ca.epochs.epoch(); epoch > 0 && (from == nil || from.Epoch != epoch) {
			next, err := json.Marshal(recoveryRecord{epoch, now.UnixNano()})
			if err != nil {
				return nil, fmt.Errorf("write recovery time: %w", err)
			}
			swaps = append(swaps, state.MetaSwap{Key: metakey.Recovered, Old: text, New: next})
		}
		if at := metakey.MemberPrefix + identity.ID().String(); sn.Meta(at) == nil {
			text, err := json.Marshal(memberRecord{ID: identity.ID(), Name: ca.nodes.name, Role: identity.Role(), Key: sum[:], Joined: now.UnixNano()})
			if err != nil {
				return nil, fmt.Errorf("write member: %w", err)
			}
			swaps = append(swaps, state.MetaSwap{Key: at, New: text})
		}
		if sn.Meta(MetaKeyring) == nil {
			text, err := json.Marshal(ca.initialKeyring())
			if err != nil {
				return nil, fmt.Errorf("write gossip keys: %w", err)
			}
			swaps = append(swaps, state.MetaSwap{Key: MetaKeyring, New: text})
		}
		return swaps, nil
	}})
}
