package ingressctl

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// fakeCertificateAPI returns a preset response, or an error if there is none.
type fakeCertificateAPI struct {
	response  *api.SelfCertificatesResponse
	lastQuery api.Query
}

func (c *fakeCertificateAPI) SharedCertificates(_ context.Context, _ cluster.ID, q api.Query) (*api.SelfCertificatesResponse, error) {
	if c.lastQuery = q; c.response == nil {
		return nil, errors.New("no server answers")
	}
	return c.response, nil
}

func (c *fakeCertificateAPI) ShareCertificate(context.Context, cluster.ID, cluster.CertificateRecord) (uint64, error) {
	return 0, errors.New("no server answers")
}

// A node that starts without a reachable server uses its cached certificates, and unchanged records
// are not sent again.
func TestCertificateCacheWorksWithoutServers(t *testing.T) {
	file := filepath.Join(t.TempDir(), "certificates.json")
	servers := &fakeCertificateAPI{response: &api.SelfCertificatesResponse{Epoch: 3, Index: 20, Records: []cluster.CertificateRecord{
		{Key: "name/a", Index: 10, Text: json.RawMessage(`{"a":1}`), Secret: []byte("key a")}, {Key: "node/x", Index: 20, Text: json.RawMessage(`{}`)}}}}
	store := &certificateStore{client: servers, file: file, log: slog.New(slog.DiscardHandler)}
	if all, index, err := store.Read(t.Context(), 0); err != nil || index != 20 || len(all) != 2 {
		t.Fatal(all, index, err)
	}
	servers.response = &api.SelfCertificatesResponse{Epoch: 3, Index: 30, Records: []cluster.CertificateRecord{
		{Key: "name/a", Index: 10}, {Key: "name/b", Index: 30, Text: json.RawMessage(`{"b":1}`), Secret: []byte("key b")}}}
	all, _, err := store.Read(t.Context(), 20)
	if err != nil || len(all) != 2 || string(all[0].Secret) != "key a" || string(all[1].Secret) != "key b" || servers.lastQuery.Params.Get("epoch") != "3" {
		t.Errorf("Read = %+v, %v with query %+v; want both keys and epoch 3", all, err, servers.lastQuery)
	}
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Error(info, err)
	}

	servers.response = nil
	store = &certificateStore{client: servers, file: file, log: slog.New(slog.DiscardHandler)}
	all, index, err := store.Read(t.Context(), 0)
	if err != nil || index != 0 || len(all) != 2 || string(all[0].Secret) != "key a" || string(all[0].Text) != `{"a":1}` {
		t.Errorf("without servers: %+v, %d, %v; want both cached entries at index 0", all, index, err)
	}
	if _, _, err := store.Read(t.Context(), index); err == nil {
		t.Error("the cache was returned by a second Read")
	}
}
