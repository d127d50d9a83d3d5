// This file defines the certificate records that the ingress nodes share.

package certificate

import (
	"encoding/json"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
)

// Record keys and their prefixes.
const (
	namePrefix    = cluster.CertificateNameKey // plus a name: its certState
	accountPrefix = "account/"                 // plus a hash of the CA's URL and the key ID: an ACME account
	nodePrefix    = cluster.CertificateNodeKey // plus a node ID: its nodeReport
	lockPrefix    = "lock/"                    // plus a hash of a TXT record's name: a certState whose Claim is the node that uses the record
	ariKey        = "ari/"                     // not a record: the key of ARI queries in busy
	gcKey         = "forget/"                  // not a record: the key of garbage collection in busy and deferredUntil
)

// certState is the shared state of one name's certificate. Status has one entry, and the record's
// secret is the certificate's private key.
type certState struct {
	cluster.CertificateFact
	Chain    string              `json:",omitempty"`     // PEM; "" if no certificate has been issued
	Answers  []challengeResponse `json:",omitempty"`     // challenge responses of the order in progress
	Orders   []int64             `json:",omitempty"`     // order times of the last week in Unix seconds, oldest first
	Failures int                 `json:"Vain,omitempty"` // number of orders that failed since the last certificate, without outages
	Outages  int                 `json:",omitempty"`     // number of consecutive orders that failed because of an outage
	RenewAt  time.Time           `json:",omitzero"`      // renewal time from the CA's ARI window; zero if there is none
	Next     time.Time           `json:",omitzero"`      // no order starts earlier, unless a user requests one
	Barred   time.Time           `json:",omitzero"`      // the CA's Retry-After: no order starts earlier, even on request
	By       string              `json:",omitempty"`     // ID of the node that wrote this state
	Absent   time.Time           `json:",omitzero"`      // since when the name has not resolved; zero if it resolves
}

// challengeResponse is the response to an ACME challenge.
type challengeResponse struct{ Kind, Token, Answer string }

// ACME challenge types.
const (
	challengeHTTP    = "http-01"
	challengeTLSALPN = "tls-alpn-01"
	challengeDNS     = "dns-01"
)

// mutableStatus returns the user-visible status for modification, and creates it if necessary.
func (s *certState) mutableStatus() *cluster.CertificateStatus {
	if len(s.Status) == 0 {
		s.Status = make([]cluster.CertificateStatus, 1)
	}
	return &s.Status[0]
}

// clone returns a copy that is safe to modify. Cached states are shared and must not be modified.
func (s certState) clone() certState {
	s.Status = append([]cluster.CertificateStatus(nil), s.Status...)
	s.Orders = append([]int64(nil), s.Orders...)
	return s
}

// isRetracted reports whether a node has recorded that the certificate is no longer ordered or
// renewed.
func (s *certState) isRetracted() bool {
	return s.Claim == "" && !s.Asked && (s.Idle || s.Chain != "" && s.currentStatus().Next.IsZero())
}

// shouldHide reports whether to hide the status of a certificate that is no longer renewed. That is
// the case if reason is empty, or the certificate is missing or expired.
func (s *certState) shouldHide(reason string, now time.Time) bool {
	return reason == "" || s.Chain == "" || !now.Before(s.currentStatus().Ends)
}

// currentStatus returns a copy of the user-visible status.
func (s *certState) currentStatus() (status cluster.CertificateStatus) {
	if len(s.Status) > 0 {
		status = s.Status[0]
	}
	return status
}

// cachedRecord is this node's decoded copy of a shared record.
type cachedRecord struct {
	cluster.CertificateRecord
	certState           // decoded from the record's text
	seenAt    time.Time // when this node saw the latest change, by its own clock
}

func decodeRecord(record cluster.CertificateRecord, now time.Time) (*cachedRecord, error) {
	rec := &cachedRecord{CertificateRecord: record, seenAt: now}
	return rec, json.Unmarshal(record.Text, &rec.certState)
}

// certificate returns the certificate to serve, or false if there is none.
func (r *cachedRecord) certificate() (route.Certificate, bool) {
	if r.Chain == "" || len(r.Secret) == 0 || len(r.Status) == 0 {
		return route.Certificate{}, false
	}
	s := r.Status[0]
	return route.Certificate{Names: s.Names, Chain: []byte(r.Chain), Key: r.Secret, Source: s.Source, Ends: s.Ends}, true
}
