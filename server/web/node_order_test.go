package web

import (
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestLateCopyOfANodesRequestIsRefused(t *testing.T) {
	w := newTestAPI(t)
	self := w.asNode(nodeID)
	for i, c := range []struct {
		process string
		number  uint64
		refused bool
	}{{"first", 1, false}, {"first", 2, false}, {"first", 1, true}, {"first", 2, false}, {"restarted", 1, false}, {"", 0, false}} {
		order, name := api.RequestOrder{Process: c.process, Number: c.number}, string(rune('a'+i))
		for path, body := range map[string]any{
			api.SelfRegister.URL(nodeID.String()): api.SelfRegisterRequest{Node: newNode(nodeID, name), Order: order},
			api.SelfReport.URL(nodeID.String()):   api.SelfReportRequest{Order: order},
		} {
			if _, err := self.Put(t.Context(), path, api.Query{}, body, nil); c.refused != (err != nil) || c.refused && cluster.CodeOf(err) != cluster.CodeConflict {
				t.Errorf("%s, %+v: %v", path, c, err)
			}
		}
		if node, _, err := w.client.Node(t.Context(), nodeID, api.Query{}); err != nil || (node.Name != name) != c.refused {
			t.Errorf("%+v: the node is %+v, %v", c, node, err)
		}
	}
}

func TestOrdersOfSilentNodesAreForgotten(t *testing.T) {
	var orders nodeOrders
	start := time.Now()
	orders.entry(orderKey{node: nodeID}, start)
	recent := orders.entry(orderKey{node: otherID}, start.Add(orderRetention/2))
	if got := orders.entry(orderKey{node: otherID}, start.Add(orderRetention)); got != recent || len(orders.newest) != 1 {
		t.Errorf("entries = %v, want only the recent one", orders.newest)
	}
}
