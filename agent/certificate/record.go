package certificate

import (
	"encoding/json"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
)

// Keys of records. What else begins them is for people to tell records apart by.
const (
	namePrefix    = cluster.CertificateNameKey // and a name: the fact about its certificate
	accountPrefix = "account/"                 // and a digest of who is asked and as whom: an account
	nodePrefix    = cluster.CertificateNodeKey // and a node's ID: what that alone knows
	gcKey         = "forget/"                  // no record: the work of dropping old ones
)

// certState is what the ingresses know of the certificate for a name. Its Status has one entry, and the record's secret is the certificate's key.
type certState struct {
	cluster.CertificateFact
	Chain   string              `json:",omitempty"` // PEM; "": there is none yet
	Answers []challengeResponse `json:",omitempty"` // what the authority asks for meanwhile
	Orders  []int64             `json:",omitempty"` // when it was ordered in the last week, in unix seconds, the newest last
	Vain    int                 `json:",omitempty"` // how many orders in a row came to nothing
	Next    time.Time           `json:",omitzero"`  // no order is begun before, unless somebody asks for one
	Barred  time.Time           `json:",omitzero"`  // the authority wants none before
	By      string              `json:",omitempty"` // the node that has written this
	Absent  time.Time           `json:",omitzero"`  // since when no name server has known the name; zero: one does
}

// challengeResponse proves to an authority that a name is ours.
type challengeResponse struct{ Kind, Token, Answer string }

// Kinds of proofs, as authorities call them.
const (
	challengeHTTP    = "http-01"
	challengeTLSALPN = "tls-alpn-01"
	challengeDNS     = "dns-01"
)

// mutableStatus is what people read about the certificate, to change.
func (s *certState) mutableStatus() *cluster.CertificateStatus {
	if len(s.Status) == 0 {
		s.Status = make([]cluster.CertificateStatus, 1)
	}
	return &s.Status[0]
}

// clone is a fact to change: a fact that others may read never is.
func (s certState) clone() certState {
	s.Status = append([]cluster.CertificateStatus(nil), s.Status...)
	s.Orders = append([]int64(nil), s.Orders...)
	return s
}

// isRetracted reports whether a node has said that nobody gets the certificate any more.
func (s *certState) isRetracted() bool {
	return s.Claim == "" && !s.Asked && (s.Idle || s.Chain != "" && s.currentStatus().Next.IsZero())
}

// shouldHide reports whether people are to read nothing of a certificate that nobody gets any more: it is not shown, or there is none. Why says the reason.
func (s *certState) shouldHide(reason string, now time.Time) bool {
	return reason == "" || s.Chain == "" || !now.Before(s.currentStatus().Ends)
}

// currentStatus is what people read about the certificate, to read.
func (s *certState) currentStatus() (status cluster.CertificateStatus) {
	if len(s.Status) > 0 {
		status = s.Status[0]
	}
	return status
}

// cachedRecord is a record as this node has it.
type cachedRecord struct {
	cluster.CertificateRecord
	certState           // of those about names
	seenAt    time.Time // when this node heard of its newest change, by its own clock
}

func decodeRecord(record cluster.CertificateRecord, now time.Time) (*cachedRecord, error) {
	rec := &cachedRecord{CertificateRecord: record, seenAt: now}
	return rec, json.Unmarshal(record.Text, &rec.certState)
}

// certificate is what an ingress shows, false if there is nothing to show.
func (r *cachedRecord) certificate() (route.Certificate, bool) {
	if r.Chain == "" || len(r.Secret) == 0 || len(r.Status) == 0 {
		return route.Certificate{}, false
	}
	s := r.Status[0]
	return route.Certificate{Names: s.Names, Chain: []byte(r.Chain), Key: r.Secret, Source: s.Source, Ends: s.Ends}, true
}
