// This file defines the TLS certificate records that ingress nodes share.

package cluster

import (
	"encoding/json"
	"slices"
	"time"
)

// AttributeIngress marks ingress nodes, which receive the private keys of shared certificates. Its
// value lists the entry points, such as "http,https,pg:5432"; older nodes report "true".
const AttributeIngress = "cluster.ingress"

// CertificateStatus describes a certificate that an ingress serves or needs, for display.
type CertificateStatus struct {
	Names   []string
	Source  string    // "given": from a file; "ordered": by ACME; "inside": from the internal CA
	From    string    `json:",omitempty"` // the file, or the issuer
	Begins  time.Time `json:",omitzero"`
	Ends    time.Time `json:",omitzero"`  // zero: not issued yet
	Trouble string    `json:",omitempty"` // the problem and its remedy
	Next    time.Time `json:",omitzero"`  // time of the next attempt; zero if nothing is due or the operator must act
	Node    string    `json:",omitempty"` // the node that has the file, or whose status differs from the others'
}

// Like reports whether both are equal apart from Node.
func (s CertificateStatus) Like(other CertificateStatus) bool {
	return slices.Equal(s.Names, other.Names) && s.Source == other.Source && s.From == other.From && s.Trouble == other.Trouble &&
		s.Begins.Equal(other.Begins) && s.Ends.Equal(other.Ends) && s.Next.Equal(other.Next)
}

// CertificateRecord is one entry of the certificate store that ingress nodes share.
type CertificateRecord struct {
	Key    string          // such as "name/shop.example.org"
	Index  uint64          // of the last change; 0 if it does not exist yet
	Text   json.RawMessage `json:",omitempty"` // a CertificateFact, plus fields that only ingress nodes read
	Secret []byte          `json:",omitempty"` // encrypted at rest, and sent only to ingress nodes
}

// CertificateFact is the part of a record that users may read.
type CertificateFact struct {
	Status []CertificateStatus `json:",omitempty"`
	Claim  string              `json:",omitempty"` // the node that is ordering the next certificate, if any
	Asked  bool                `json:",omitempty"` // a user has requested renewal now
	Idle   bool                `json:",omitempty"` // the settings disable ordering; Status is stale and is not shown
	// Authority is the internal CA's certificate in PEM, and Domains are its name constraints.
	Authority string   `json:",omitempty"`
	Domains   []string `json:",omitempty"`
}

// CertificateNameKey is the key prefix of records that hold the certificate for a name.
const CertificateNameKey = "name/"

// CertificateNodeKey, followed by a node ID, is the key of that node's own status record.
const CertificateNodeKey = "node/"

// CertificateAuthorityKey is the key of the record that holds the internal CA.
const CertificateAuthorityKey = "authority/inside"
