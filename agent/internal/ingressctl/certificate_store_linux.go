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
	client certificateServers
	node   cluster.ID
	file   string // the copy
	log    *slog.Logger

	// What follows is Read's alone.
	begun   bool
	epoch   uint64
	records map[string]cluster.CertificateRecord
}

// introduction is how long it may take until the servers know that a node which has just begun is an ingress.
const introduction = 10 * time.Second

// certificateServers are the servers as a certificateStore asks them.
type certificateServers interface {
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
	if !s.begun {
		s.begun = true
		if kept, there := s.kept(); there {
			return kept, 0, nil
		}
	}
	q := api.Query{Index: index, Params: url.Values{"epoch": {strconv.FormatUint(s.epoch, 10)}}}
	answer, err := s.client.SharedCertificates(ctx, s.node, q)
	for since := time.Now(); cluster.CodeOf(err) == cluster.CodeForbidden && s.records == nil && time.Since(since) < introduction && ctx.Err() == nil; {
		select {
		case <-time.After(200 * time.Millisecond):
		case <-ctx.Done():
		}
		answer, err = s.client.SharedCertificates(ctx, s.node, q)
	}
	if err != nil {
		return nil, 0, err
	}
	all, news := make(map[string]cluster.CertificateRecord, len(answer.Records)), s.records == nil || len(answer.Records) != len(s.records)
	for i, record := range answer.Records {
		before := s.records[record.Key]
		if record.Text == nil { // it is as it was
			record = before
			answer.Records[i] = before
		}
		news = news || string(record.Secret) != string(before.Secret)
		all[record.Key] = record
	}
	s.epoch, s.records = answer.Epoch, all
	if news {
		s.keep(answer.Records)
	}
	return answer.Records, answer.Index, nil
}

// kept is the copy, false if there is none.
func (s *certificateStore) kept() (records []cluster.CertificateRecord, there bool) {
	text, err := os.ReadFile(s.file)
	if err == nil {
		err = json.Unmarshal(text, &records)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("cannot read cached certificates; they are served once a server responds", "err", err)
	}
	return records, err == nil
}

// keep writes down what has secrets: all else is of use only together with the servers.
func (s *certificateStore) keep(records []cluster.CertificateRecord) {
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
