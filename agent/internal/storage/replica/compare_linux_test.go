package replica

import "testing"

func TestComparisonIsNotReportedForReplacedReplica(t *testing.T) {
	c := &controller{resource: &fakeDRBD{world: new(world)},
		meta: metadata{Volume: *healthyVolume(), Compared: comparison{At: 7, MismatchBytes: 4096}}}
	if s := c.currentStatus(); s.VerifiedAt != 7 || s.MismatchBytes != 4096 {
		t.Errorf("before the rebuild: %+v", s)
	}
	c.meta.Volume.Replication.Revision++
	if s := c.currentStatus(); s.VerifiedAt != 0 || s.MismatchBytes != 0 {
		t.Errorf("after the rebuild: %+v", s)
	}
}
