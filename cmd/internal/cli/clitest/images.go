package clitest

import (
	"net/url"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// imageRoutes emulates the image storage of the first node. The second runs an older version.
func (f *Cluster) imageRoutes() map[api.Route]func(string, url.Values, []byte) (any, error) {
	respond := func(value any) func(string, url.Values, []byte) (any, error) {
		return func(_ string, q url.Values, _ []byte) (any, error) {
			if q.Get("node_id") != f.Nodes[0].ID.String() {
				return nil, cluster.Errorf(cluster.CodeNotFound, "404 page not found")
			}
			return value, nil
		}
	}
	return map[api.Route]func(string, url.Values, []byte) (any, error){
		api.ImageUsageRead: respond(api.ImageUsage{Stored: 80 << 20, Unreferenced: 1 << 30, Unpacked: 5 << 20, BuildCache: 300 << 20, DiskFree: 9 << 30}),
		api.ImagePrune:     respond(api.ImagePruneResponse{Reclaimed: 1 << 30}),
	}
}
