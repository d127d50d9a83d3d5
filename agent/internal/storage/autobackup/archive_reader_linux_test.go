package autobackup

import (
	"io"
	"strings"
	"testing"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestBackupOfUnprovenOriginNeedsAnOperator(t *testing.T) {
	at, err := archive.Open(t.TempDir(), nil)
	if err != nil {
		t.Fatal(err)
	}
	own, other := cluster.ID{1}, cluster.ID{2}
	var names []string
	for i, info := range []volume.Info{{Namespace: "shop", Cluster: own}, {Namespace: "shop", Cluster: other},
		{Namespace: "shop"}, {}, {Namespace: "bank", Cluster: own}} {
		names = append(names, archive.NameFor(&cluster.Volume{Name: "data", ID: cluster.ID{byte(i + 1)}}, hourOfDay(9-i)))
		_, err := at.Save(t.Context(), names[i], func(w io.Writer) error {
			_, err := volume.Tree{Dir: t.TempDir(), Info: info}.Write(t.Context(), w)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for name, c := range map[string]struct {
		req              api.ArchiveRequest
		listed, readable string
	}{
		"user":                    {api.ArchiveRequest{ByName: true}, "1", "1"},
		"operator":                {api.ArchiveRequest{ByName: true, Operator: true}, "1234", "1234"},
		"ID of another cluster's": {api.ArchiveRequest{Volume: cluster.Volume{ID: cluster.ID{2}}}, "2", ""},
		"ID of a release's":       {api.ArchiveRequest{Volume: cluster.Volume{ID: cluster.ID{3}}}, "3", "3"},
	} {
		c.req.Volume.Namespace, c.req.Volume.Name, c.req.Cluster, c.req.Path = "shop", "data", own, "."
		history, err := archiveReader{at}.history(t.Context(), c.req)
		var listed, readable string
		for _, b := range history {
			listed += b.Volume[1:2]
		}
		for _, c.req.Backup = range names {
			if _, err := (archiveReader{at}).files(t.Context(), c.req, func(int64) {}); err == nil {
				readable += strings.TrimPrefix(c.req.Backup, "data-0")[:1]
			}
		}
		if err != nil || listed != c.listed || readable != c.readable {
			t.Errorf("%s: listed %q and read %q, %v; want %q and %q", name, listed, readable, err, c.listed, c.readable)
		}
	}
}
