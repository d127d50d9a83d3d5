package agent

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestLeaveKeepsOnlyCurrentReplica(t *testing.T) {
	self, peer := cluster.ID{1}, cluster.ID{2}
	for name, test := range map[string]struct {
		own, other cluster.ReplicaState // without own, the node has no replica; without other, the servers refuse
		want       string
	}{
		"no replica, no servers": {"", "", "<nil>"},
		"no servers":             {cluster.ReplicaCurrent, "", "cannot check"},
		"both are current":       {cluster.ReplicaCurrent, cluster.ReplicaCurrent, "<nil>"},
		"it is behind":           {cluster.ReplicaExcluded, cluster.ReplicaCurrent, "<nil>"},
		"its peer is behind":     {cluster.ReplicaCurrent, cluster.ReplicaJoining, `only current replica of volume "db" in namespace "shop"`},
	} {
		t.Run(name, func(t *testing.T) {
			status := cluster.ReplicaStatus{DRBDState: cluster.DRBDState{Disk: cluster.DiskUpToDate}}
			volumes := []cluster.Volume{{ID: cluster.ID{9}, Namespace: "shop", Name: "db"}}
			if test.own != "" {
				volumes[0].Replication = &cluster.Replication{Formatted: true, Replicas: []cluster.Replica{
					{ID: self, NodeID: self, State: test.own, Status: status}, {ID: peer, NodeID: peer, State: test.other, Status: status}}}
			}
			servers := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				if test.other == "" {
					w.WriteHeader(http.StatusForbidden)
				}
				json.NewEncoder(w).Encode(volumes)
			}))
			defer servers.Close()
			client, err := api.New(api.Config{Address: servers.URL})
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			err = checkReplicasLeave(t.Context(), client, (&cluster.Node{ID: self}).WithVolumeCopies(volumes))
			if !strings.Contains(fmt.Sprint(err), test.want) {
				t.Errorf("error = %v, want %s", err, test.want)
			}
		})
	}
}
