package api

import (
	"context"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The routes of joining, certificates and keys.
var (
	JoinTokenMake = Route{Method: "PUT", Path: "/v1/operator/join-token", Needs: Trust, Kind: Write, Global: true}
	TrustedList   = Route{Method: "GET", Path: "/v1/operator/members", Needs: ReadAgent, Global: true}
	TrustedRemove = Route{Method: "DELETE", Path: "/v1/operator/member/{node}", Needs: Trust, Kind: Write, Global: true}
	KeyringRead   = Route{Method: "GET", Path: "/v1/operator/gossip/keyring", Needs: ReadAgent, Global: true}
	KeyringRotate = Route{Method: "PUT", Path: "/v1/operator/gossip/keyring/rotate", Needs: Trust, Kind: Write, Global: true}
	NodeAdmit     = Route{Method: "PUT", Path: "/v1/internal/admit", Needs: ActAsServer, Kind: Write, Global: true}
	SelfRenew     = Route{Method: "PUT", Path: "/v1/internal/node/{node}/renew", Needs: ActAsNode, Kind: Write, Global: true}
	SelfSite      = Route{Method: "PUT", Path: "/v1/internal/node/{node}/site", Needs: ActAsNode, Kind: Write, Global: true}
	SelfSeal      = Route{Method: "PUT", Path: "/v1/internal/node/{node}/seal", Needs: ActAsNode, Kind: Write, Global: true}
	SelfKeyring   = Route{Method: "GET", Path: "/v1/internal/node/{node}/keys", Needs: ActAsNode, Global: true}
)

func joinRoutes() []Route {
	return []Route{JoinTokenMake, TrustedList, TrustedRemove, KeyringRead, KeyringRotate, NodeAdmit, SelfRenew, SelfSite, SelfSeal, SelfKeyring}
}

// RoleAll selects all roles when join tokens are revoked.
const RoleAll = "all"

// JoinTokenRequest creates a join token, or revokes earlier ones.
type JoinTokenRequest struct {
	Role   string        // "server" or "client"; RoleAll requires Rotate and creates no token
	TTL    time.Duration // 0 means one hour
	Uses   int           // how many nodes may join with it; 0 means unlimited
	Rotate bool          // revoke all earlier tokens of the role
}

// JoinToken is a join token and its limits.
type JoinToken struct {
	Token   string // secret; "" if no token was created
	ID      string
	Role    string
	Expires time.Time
	Uses    int // 0 means unlimited
	Rotated int // the number of revoked tokens
}

// Trusted is a member of the cluster.
type Trusted struct {
	ID     cluster.ID
	Name   string // at the time that it joined
	Role   string // "server" or "client"
	Key    string // SHA-256 of its public key, hex
	Joined time.Time
}

// KeyringView is the gossip keyring without its secrets.
type KeyringView struct {
	Version  uint64
	Keys     []string     // names of the keys; the first encrypts, all decrypt
	Rotating bool         // a rotation is in progress
	Waiting  []cluster.ID // live nodes that have not confirmed this version
}

// SelfRenewRequest requests a new certificate for the key with which the calling node joined.
type SelfRenewRequest struct {
	Key []byte // the public key, DER
	// Certificate is the node's current certificate in DER. It is optional.
	Certificate []byte `json:",omitempty"`
}

// SelfRenewResponse is the certificate.
type SelfRenewResponse struct {
	Certificate string // PEM
	Time        int64  // the server's clock, unix nanoseconds
}

// SelfSiteRequest requests a certificate for the calling node's HTTPS API.
type SelfSiteRequest struct {
	Key []byte // the public key, DER
}

// SelfSiteResponse is a certificate for the address at which the leader reaches the node, and for
// localhost.
type SelfSiteResponse struct {
	Certificate []byte // DER
}

// SelfSealRequest sends the calling server's encryption key, with which the leader encrypts the CA
// key for it.
type SelfSealRequest struct {
	Key []byte // 32 bytes, secret
}

// SelfKeyringResponse has the gossip keyring and the other cluster-wide settings that every node
// needs.
type SelfKeyringResponse struct {
	Keyring cluster.Keyring
	Removed []cluster.ID // nodes that were removed from the cluster, ascending
	Closed  bool         // see Access; false from servers without access control
}

// MakeJoinToken creates a join token.
func (c *Client) MakeJoinToken(ctx context.Context, req JoinTokenRequest) (*JoinToken, error) {
	return put[JoinToken](ctx, c, JoinTokenMake.Path, Query{}, req)
}

// TrustedNodes lists the cluster's members.
func (c *Client) TrustedNodes(ctx context.Context, q Query) ([]Trusted, Meta, error) {
	return read[[]Trusted](ctx, c, TrustedList.Path, q)
}

// RemoveTrusted removes a member. It can no longer connect or renew its certificate.
func (c *Client) RemoveTrusted(ctx context.Context, node cluster.ID) error {
	return c.remove(ctx, TrustedRemove.URL(node.String()), Query{})
}

// ForceRemoveTrusted is like RemoveTrusted, but also removes a node that has the only current replica
// of a volume.
func (c *Client) ForceRemoveTrusted(ctx context.Context, node cluster.ID) error {
	return c.remove(ctx, TrustedRemove.URL(node.String()), Query{}.with("force", "true"))
}

// Keyring returns the gossip keyring without its secrets.
func (c *Client) Keyring(ctx context.Context) (*KeyringView, error) {
	out, _, err := read[*KeyringView](ctx, c, KeyringRead.Path, Query{})
	return out, err
}

// RotateKeyring starts a rotation of the gossip key.
func (c *Client) RotateKeyring(ctx context.Context) (*KeyringView, error) {
	return put[KeyringView](ctx, c, KeyringRotate.Path, Query{}, nil)
}

// RenewSelf gets a new certificate (PEM) for the calling node's public key (DER).
func (c *Client) RenewSelf(ctx context.Context, node cluster.ID, key []byte) ([]byte, error) {
	out, err := put[SelfRenewResponse](ctx, c, SelfRenew.URL(node.String()), Query{}, SelfRenewRequest{Key: key})
	return []byte(out.Certificate), err
}

// IssueAPICert gets a certificate (DER) for the API of the calling node and its public key (DER).
func (c *Client) IssueAPICert(ctx context.Context, node cluster.ID, key []byte) ([]byte, error) {
	out, err := put[SelfSiteResponse](ctx, c, SelfSite.URL(node.String()), Query{}, SelfSiteRequest{Key: key})
	return out.Certificate, err
}

// SealFor has the leader encrypt the CA key for the calling server.
func (c *Client) SealFor(ctx context.Context, node cluster.ID, key []byte) error {
	return c.write(ctx, SelfSeal.URL(node.String()), Query{}, SelfSealRequest{Key: key})
}

// OwnKeyring returns the gossip keyring for the calling node, which has version held. It supports
// blocking queries.
func (c *Client) OwnKeyring(ctx context.Context, node cluster.ID, held uint64, q Query) (*SelfKeyringResponse, Meta, error) {
	return read[*SelfKeyringResponse](ctx, c, SelfKeyring.URL(node.String()), q.with("held", strconv.FormatUint(held, 10)))
}
