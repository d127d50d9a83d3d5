// This file implements the routes for the TLS certificates that ingresses share.

package web

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/certrecords"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

const (
	// maxCertificateText and maxCertificateSecret fit a hundred names and the largest keys that CAs
	// accept.
	maxCertificateText, maxCertificateSecret = 64 << 10, 32 << 10
	maxCertificateKey                        = 300
)

func (h *apiHandler) certificateEndpoints() map[api.Route]endpoint {
	if h.variables.keys.Safe == nil {
		return nil
	}
	return map[api.Route]endpoint{
		api.IngressRead:          {node: h.nodeOfQuery},
		api.CertificatesList:     {read: listCertificates},
		api.CertificateRenew:     {write: h.renewCertificate, audit: "renew certificate"},
		api.CertificateAuthority: {read: readCertificateAuthority},
		api.SelfCertificates:     {read: h.readSharedCertificates},
		api.SelfCertificateWrite: {write: h.shareCertificate},
	}
}

// certificatePurpose binds an encrypted secret to its record.
func certificatePurpose(key string) string { return "certificate of an ingress: " + key }

// requireIngress denies nodes that do not advertise an ingress, to keep private keys on as few
// nodes as possible. Servers are allowed, because they can decrypt the keys anyway.
func requireIngress(c Caller, sn *state.Snapshot) error {
	if n := sn.Node(c.Node); c.Server || n != nil && n.Attributes[cluster.AttributeIngress] != "" {
		return nil
	}
	return cluster.Errorf(cluster.CodeForbidden, "Permission denied: ingress is not enabled on node %s: only ingress nodes may access certificates and their keys", c.Node)
}

func (h *apiHandler) readSharedCertificates(r *request, sn *state.Snapshot) (readResult, error) {
	if err := requireIngress(r.caller, sn); err != nil {
		return readResult{}, err
	}
	epoch := h.reconcileEpoch(r)
	return readResult{[]state.Key{state.MetasKey(metakey.CertificatePrefix)}, func(meta api.Meta) (any, error) {
		records, sealed := certrecords.Records(sn)
		for i := range records {
			record := &records[i]
			if r.index > 0 && record.Index <= r.index {
				record.Text = nil
				continue
			}
			if len(sealed[i]) == 0 {
				continue
			}
			secret, err := h.variables.keys.Safe.OpenSecret(certificatePurpose(record.Key), sealed[i])
			if cluster.CodeOf(err) == cluster.CodeUnavailable {
				return nil, err
			}
			if err != nil { // the ingresses request a new certificate, as if it were missing
				h.Logger.Warn("cannot decrypt a certificate's private key", "err", fmt.Errorf("%s: %w", record.Key, err))
			}
			record.Secret = secret
		}
		return api.SelfCertificatesResponse{Epoch: epoch, Index: meta.Index, Records: records}, nil
	}}, nil
}

// shareCertificate stores a record from an ingress, unless another ingress has changed it first.
func (h *apiHandler) shareCertificate(r *request) (writeResult, error) {
	var record cluster.CertificateRecord
	if err := r.decode("certificate", &record); err != nil {
		return writeResult{}, err
	}
	if err := checkCertificateRecord(&record); err != nil {
		return writeResult{}, err
	}
	if err := requireIngress(r.caller, h.Core.Snapshot()); err != nil {
		return writeResult{}, err
	}
	var value []byte
	if record.Text != nil {
		var line bytes.Buffer
		if err := json.Compact(&line, record.Text); err != nil {
			return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "share certificate %q: invalid JSON: %w", record.Key, err)
		}
		value = append(line.Bytes(), '\n')
		if len(record.Secret) > 0 {
			sealed, err := h.variables.keys.Safe.SealSecret(certificatePurpose(record.Key), record.Secret)
			if err != nil {
				return writeResult{}, err
			}
			value = append(value, sealed...)
		}
	}
	if result, again := h.cachedResult(r); again {
		return writeResult{noBody{}, result.Index}, nil
	}
	sn, key := h.Core.Snapshot(), metakey.CertificatePrefix+record.Key
	before, index := sn.Meta(key), uint64(0)
	if before != nil {
		index = sn.KeyIndex(state.MetaKey(key))
	}
	if index != record.Index {
		return writeResult{}, cluster.Errorf(cluster.CodeConflict, "share certificate %q: another ingress modified it concurrently", record.Key)
	}
	if before == nil && value == nil {
		return writeResult{value: noBody{}}, nil
	}
	result, err := h.applySwap(r, state.MetaSwap{Key: key, Old: before, New: value})
	return writeResult{noBody{}, result.Index}, err
}

func checkCertificateRecord(record *cluster.CertificateRecord) error {
	switch {
	case record.Key == "" || len(record.Key) > maxCertificateKey || strings.ContainsFunc(record.Key, func(c rune) bool { return c <= ' ' || c > '~' }):
		return cluster.Errorf(cluster.CodeInvalid, "share certificate: invalid key %.40q", record.Key)
	case len(record.Text) > maxCertificateText, len(record.Secret) > maxCertificateSecret:
		return cluster.Errorf(cluster.CodeTooLarge, "share certificate %q: %d bytes exceed the limit of %d", record.Key, len(record.Text)+len(record.Secret), maxCertificateText)
	}
	return nil
}

// listCertificates lists the status of the ingresses' certificates, sorted by name.
func listCertificates(_ *request, sn *state.Snapshot) (readResult, error) {
	return readResult{[]state.Key{state.MetasKey(metakey.CertificatePrefix)}, func(api.Meta) (any, error) {
		return certrecords.Statuses(sn)
	}}, nil
}

// renewCertificate asks the ingresses to renew a name's certificate now. The rest of the record is
// unchanged.
func (h *apiHandler) renewCertificate(r *request) (writeResult, error) {
	name := strings.ToLower(strings.TrimSuffix(r.arg, "."))
	r.auditObject("", name)
	return h.swapOnce(r, func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		key := metakey.CertificatePrefix + cluster.CertificateNameKey + name
		before := sn.Meta(key)
		if before == nil {
			return nil, cluster.Errorf(cluster.CodeNotFound, "renew certificate: no automatically managed certificate for %.253q: `cluster ingress certificate list` shows all certificates", name)
		}
		text, secret, _ := bytes.Cut(before, []byte("\n"))
		next, err := markForRenewal(text)
		if err != nil {
			return nil, fmt.Errorf("renew certificate %q: %w", name, err)
		}
		next = append(append(next, '\n'), secret...)
		return []state.MetaSwap{{Key: key, Old: before, New: next}}, nil
	})
}

// markForRenewal returns the record's JSON with a renewal requested.
func markForRenewal(text []byte) ([]byte, error) {
	var fact cluster.CertificateFact
	var all map[string]json.RawMessage // preserves fields of newer versions
	if err := errors.Join(json.Unmarshal(text, &fact), json.Unmarshal(text, &all)); err != nil {
		return nil, err
	}
	if fact.Claim != "" {
		return nil, cluster.Errorf(cluster.CodeRejected, "an ingress is already requesting it")
	}
	for i := range fact.Status {
		fact.Status[i].Trouble, fact.Status[i].Next = "", time.Time{}
	}
	status, err := json.Marshal(fact.Status)
	if err != nil {
		return nil, err
	}
	all["Status"], all["Asked"] = status, json.RawMessage("true")
	return json.Marshal(all)
}

func readCertificateAuthority(_ *request, sn *state.Snapshot) (readResult, error) {
	key := metakey.CertificatePrefix + cluster.CertificateAuthorityKey
	return readResult{[]state.Key{state.MetaKey(key)}, func(api.Meta) (any, error) {
		text, _, _ := bytes.Cut(sn.Meta(key), []byte("\n"))
		var fact cluster.CertificateFact
		if len(text) == 0 {
			return nil, cluster.Errorf(cluster.CodeNotFound, "the CA for internal names does not exist yet: the first ingress that serves such a name creates it")
		}
		if err := json.Unmarshal(text, &fact); err != nil {
			return nil, fmt.Errorf("read the CA for internal names: %w", err)
		}
		return api.CertificateAuthorityResponse{Certificate: fact.Authority, Domains: fact.Domains}, nil
	}}, nil
}
