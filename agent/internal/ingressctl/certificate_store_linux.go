package ingressctl

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

// certificateStore is what the ingresses of a cluster share, as the servers keep it. This node has a copy on its disk: an ingress serves also after a
// start at which no server answers.
type certificateStore struct {
	client certificateAPI
	node   cluster.ID
	file   string // the copy
	log    *slog.Logger

	// What follows is Read's alone.
	cacheRead bool
	epoch     uint64
	records   map[string]cluster.CertificateRecord
}

// registrationTimeout is how long it may take until the servers know that a node which has just begun is an ingress.
const registrationTimeout = 10 * time.Second

// certificateAPI are the servers as a certificateStore asks them.
type certificateAPI interface {
	SharedCertificates(context.Context, cluster.ID, api.Query) (*api.SelfCertificatesResponse, error)
	ShareCertificate(context.Context, cluster.ID, cluster.CertificateRecord) (uint64, error)
}

// Write implements certificate.Store.
func (s *certificateStore) Write(ctx context.Context, record cluster.CertificateRecord) (uint64, error) {
	return s.client.ShareCertificate(ctx, s.node, record)
}

// Read implements certificate.Store, for one caller at a time. The first answer is the copy, if there is one: it has no index, so that the next question
// is not waited for.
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
		select {
		case <-time.After(200 * time.Millisecond):
		case <-ctx.Done():
		}
		resp, err = s.client.SharedCertificates(ctx, s.node, q)
	}
	if err != nil {
		return nil, 0, err
	}
	all, changed := make(map[string]cluster.CertificateRecord, len(resp.Records)), s.records == nil || len(resp.Records) != len(s.records)
	for i, record := range resp.Records {
		before := s.records[record.Key]
		if record.Text == nil { // it is as it was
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

// loadCache is the copy, false if there is none.
func (s *certificateStore) loadCache() (records []cluster.CertificateRecord, ok bool) {
	text, err := os.ReadFile(s.file)
	if err == nil {
		err = json.Unmarshal(text, &records)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("cannot read cached certificates; they are served once a server responds", "err", err)
	}
	return records, err == nil
}

// saveCache writes down what has secrets: all else is of use only together with the servers.
func (s *certificateStore) saveCache(records []cluster.CertificateRecord) {
	records = slices.DeleteFunc(slices.Clone(records), func(r cluster.CertificateRecord) bool { return len(r.Secret) == 0 })
	slices.SortFunc(records, func(a, b cluster.CertificateRecord) int { return strings.Compare(a.Key, b.Key) })
	text, err := json.Marshal(records)
	if err == nil {
		err = link.WriteFile(s.file, text)
	}
	if err != nil {
		s.log.Warn("cannot cache certificates for use while no server is reachable", "err", err)
	}
}
