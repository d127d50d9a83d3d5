package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes of ingress certificates.
var (
	CertificatesList = Route{Method: "GET", Path: "/v1/ingress/certificates", Needs: ReadNode, Global: true}
	// CertificateRenew renews the certificate of a host name now.
	CertificateRenew = Route{Method: "PUT", Path: "/v1/ingress/certificate/{host}/renew", Needs: WriteNode, Kind: Write, Global: true}
	// CertificateAuthority returns the public certificate of the CA for internal names, for
	// browsers to trust.
	CertificateAuthority = Route{Method: "GET", Path: "/v1/ingress/authority", Needs: NeedsNothing, Global: true}
	// SelfCertificates returns the shared certificate records with their private keys, to ingress
	// nodes only.
	SelfCertificates = Route{Method: "GET", Path: "/v1/internal/node/{node}/certificates", Needs: ActAsNode, Global: true}
	// SelfCertificateWrite changes one shared record.
	SelfCertificateWrite = Route{Method: "PUT", Path: "/v1/internal/node/{node}/certificates", Needs: ActAsNode, Kind: Write, Global: true}
)

// IngressRead returns the state that a node's ingress process reports.
var IngressRead = Route{Method: "GET", Path: "/v1/client/ingress", Needs: ReadNode, Kind: OnNode, Global: true}

func certificateRoutes() []Route {
	return []Route{IngressRead, CertificatesList, CertificateRenew, CertificateAuthority, SelfCertificates, SelfCertificateWrite}
}

// SelfCertificatesResponse has the shared certificate records. A record that is unchanged since the
// request's index has only its key and index.
type SelfCertificatesResponse struct {
	Epoch   uint64 `json:",omitzero"` // indexes of different epochs are not comparable
	Index   uint64
	Records []cluster.CertificateRecord
}

// CertificateAuthorityResponse describes the CA for internal names.
type CertificateAuthorityResponse struct {
	Certificate string   // PEM
	Domains     []string // the only domains that it can sign for
}

// Ingress decodes the state of a node's ingress into out. It fails with CodeNotFound if the node
// has no ingress.
func (c *Client) Ingress(ctx context.Context, node cluster.ID, out any) error {
	_, err := c.Get(ctx, IngressRead.Path, Query{}.with("node_id", node.String()), out)
	return err
}

// Certificates lists the certificates that the ingresses serve or are waiting for.
func (c *Client) Certificates(ctx context.Context, q Query) ([]cluster.CertificateStatus, Meta, error) {
	return read[[]cluster.CertificateStatus](ctx, c, CertificatesList.Path, q)
}

// RenewCertificate requests an immediate renewal for the name, and returns the index of that
// request.
func (c *Client) RenewCertificate(ctx context.Context, name string) (uint64, error) {
	meta, err := c.Put(ctx, CertificateRenew.URL(name), Query{}, nil, nil)
	return meta.Index, err
}

// CertificateAuthority returns the CA for internal names. It fails with CodeNotFound until an
// ingress has created it.
func (c *Client) CertificateAuthority(ctx context.Context, q Query) (*CertificateAuthorityResponse, error) {
	out, _, err := read[*CertificateAuthorityResponse](ctx, c, CertificateAuthority.Path, q)
	return out, err
}

// SharedCertificates returns the shared records to the calling ingress node. It blocks until one
// changes after q.Index. Pass that index's epoch in the epoch parameter.
func (c *Client) SharedCertificates(ctx context.Context, node cluster.ID, q Query) (*SelfCertificatesResponse, error) {
	out, _, err := read[*SelfCertificatesResponse](ctx, c, SelfCertificates.URL(node.String()), q)
	return out, err
}

// ShareCertificate replaces the record with index record.Index, or creates it if that is 0, and
// returns the new index. A record without Text is deleted. CodeConflict means that another node
// changed it first.
func (c *Client) ShareCertificate(ctx context.Context, node cluster.ID, record cluster.CertificateRecord) (uint64, error) {
	meta, err := c.Put(ctx, SelfCertificateWrite.URL(node.String()), Query{}, record, nil)
	return meta.Index, err
}
