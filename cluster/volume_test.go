package cluster

import (
	"strings"
	"testing"
)

func TestVolumeNames(t *testing.T) {
	for name, want := range map[string]bool{"data": true, "data-1.old_x": true, "data[0]": true, "data[10]": true,
		"": false, "a b": false, "data[]": false, "data[01]": false, "data[x]": false, "data[1": false, "data1]": false, "[0]": false, "../x": false, strings.Repeat("x", 1000): false} {
		if err := (&Volume{Name: name}).Validate(); (err == nil) != want {
			t.Errorf("%.20q: %v, want valid = %v", name, err, want)
		}
	}
}

func TestVolumeAdviceNamesCommand(t *testing.T) {
	node := func(status string, closed bool) *Node {
		n := &Node{Name: "db1", Status: status, SchedulingEligibility: NodeEligible}
		if closed {
			n.SchedulingEligibility = NodeIneligible
		}
		return n
	}
	drained := node(NodeStatusReady, true)
	drained.DrainStrategy = new(DrainStrategy)
	for _, c := range []struct{ reason, namespace, want string }{
		{NoVolume("data"), "", "create it with `cluster volume create -name data`, or "},
		{NoVolume("data[0]"), "shop", "create it with `cluster volume create -name 'data[0]' -namespace shop`, or "},
		{AwaitedVolume("data", "db1", drained.UnavailableClause(), true), "", "`cluster volume move data -to NODE` moves it to another node, and `cluster node drain -enable -force db1` stops it now"},
		{AwaitedVolume("data", "db1", node(NodeStatusReady, true).UnavailableClause(), true), "", "eligible with `cluster node eligibility -enable db1`"},
		{AwaitedVolume("data", "db1", node(NodeStatusDown, false).UnavailableClause(), true), "", "`cluster volume claim delete -h`"},
		{AwaitedVolume("data", "db1", drained.UnavailableClause(), false), "", "cancel the drain with `cluster node drain -disable db1`"},
		{AwaitedVolume("data", "db1", node(NodeStatusReady, true).UnavailableClause(), false), "", "eligible with `cluster node eligibility -enable db1`"},
		{AwaitedVolume("data", "db1", node(NodeStatusDown, false).UnavailableClause(), false), "", "`cluster node status db1` shows since when"},
		{AwaitedVolume("data", "db1", "", false), "", ""},
		{TakenVolume("data", "db.db[0]"), "", "once db.db[0] has stopped: stop that"},
		{TakenVolume("data", ""), "", "per_alloc = true"},
		{"distinct_hosts", "", ""},
	} {
		if got := VolumeAdvice(c.reason, c.namespace); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: %q, want %q", c.reason, got, c.want)
		}
	}
}

func TestDisplayReason(t *testing.T) {
	// The stored keys are spelled out, because they must not change.
	for stored, want := range map[string]string{
		`gives instances no network of their own`:                                    `bridge networking is not supported`,
		`one instance at a time may have host volume "a"`:                            `host volume "a" allows one allocation at a time`,
		`one instance at a time may have host volume "a": db.db[0] has it`:           `host volume "a" allows one allocation at a time and is in use by db.db[0]`,
		`host volume "a" is not made yet: create it again to go on`:                  `host volume "a" is still pending: create it again to finish`,
		`host volume "a" is on node n1, which takes nothing new`:                     `host volume "a" is on node n1, which is ineligible`,
		`host volume "a" is on node n1, which is being drained`:                      `host volume "a" is on node n1, which is draining`,
		`host volume "a" that the instance used before is on node n1, which is gone`: `host volume "a", which the allocation used before, is on node n1, which was removed`,
		`missing host volume "a"`:                                                    `missing host volume "a"`,
		`${meta.a} = b, which is gone`:                                               `${meta.a} = b, which is gone`,
	} {
		if got := DisplayReason(stored); got != want {
			t.Errorf("%s: got %s, want %s", stored, got, want)
		}
	}
}
