// This file shares and caches the ingress's TLS certificates.

package ingressctl

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// certificateStore is the certificate store that all ingress nodes share through the servers. It
// keeps a cache on disk, so that the ingress can serve after a start while no server is reachable.
type certificateStore struct {
	client certificateAPI
	node   cluster.ID
	file   string // the cache
	log    *slog.Logger

	// Only Read uses the fields below.
	cacheRead bool
	epoch     uint64
	records   map[string]cluster.CertificateRecord
}

// registrationTimeout is how long the servers may take to learn that a newly started node is an
// ingress.
const registrationTimeout = 10 * time.Second

// certificateAPI is the part of the API client that certificateStore uses.
type certificateAPI interface {
	SharedCertificates(context.Context, cluster.ID, api.Query) (*api.SelfCertificatesResponse, error)
	ShareCertificate(context.Context, cluster.ID, cluster.CertificateRecord) (uint64, error)
}

// Write implements certificate.Store.
func (s *certificateStore) Write(ctx context.Context, record cluster.CertificateRecord) (uint64, error) {
	return s.client.ShareCertificate(ctx, s.node, record)
}

// Read implements certificate.Store. It must not be called concurrently. The first call returns the
// cache, if there is one, with index 0 so that the next call does not block.
func (s *certificateStore) Read(ctx context.Context, index uint64) ([]cluster.CertificateRecord, uint64, error) {
	if !s.cacheRead {
		s.cacheRead = true
		if cached, ok := s.loadCache(); ok {
			return cached, 0, nil
		}
	}
	q := api.Query{Index: index, Params: url.Values{"epoch": {strconv.FormatUint(s.epoch, 10)}}}
	resp, err := s.client.SharedCertificates(ctx, s.node, q)
	for since := time.Now(); cluster.CodeOf(err) == cluster.CodeForbidden && s.records == nil && time.Since(since) < registrationTimeout && ctx.Err() == nil; {
		timeutil.Sleep(ctx, 200*time.Millisecond)
		resp, err = s.client.SharedCertificates(ctx, s.node, q)
	}
	if err != nil {
		return nil, 0, err
	}
	all, changed := make(map[string]cluster.CertificateRecord, len(resp.Records)), s.records == nil || len(resp.Records) != len(s.records)
	for i, record := range resp.Records {
		before := s.records[record.Key]
		if record.Text == nil { // unchanged
			record = before
			resp.Records[i] = before
		}
		changed = changed || string(record.Secret) != string(before.Secret)
		all[record.Key] = record
	}
	s.epoch, s.records = resp.Epoch, all
	if changed {
		s.saveCache(resp.Records)
	}
	return resp.Records, resp.Index, nil
}

// loadCache returns the cached records, and false if there is no usable cache.
func (s *certificateStore) loadCache() (records []cluster.CertificateRecord, ok bool) {
	err := atomicfile.ReadJSON(s.file, &records)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("cannot read cached certificates; they are served once a server responds", "err", err)
	}
	return records, err == nil
}

// saveCache writes the records that contain secrets. The others are useless without the servers.
func (s *certificateStore) saveCache(records []cluster.CertificateRecord) {
	records = slices.DeleteFunc(slices.Clone(records), func(r cluster.CertificateRecord) bool { return len(r.Secret) == 0 })
	lists.Sort(records, func(a, b cluster.CertificateRecord) int { return strings.Compare(a.Key, b.Key) })
	err := atomicfile.WriteJSONConcurrent(s.file, records, atomicfile.SyncFile)
	if err != nil {
		s.log.Warn("cannot cache certificates for use while no server is reachable", "err", err)
	}
}
