package supervise

import "testing"

func TestCgroupCPUQuota(t *testing.T) {
	for _, c := range []struct {
		name          string
		spec          Spec
		quota, period int64
	}{
		{"no limit", Spec{}, 0, 100_000},
		{"percent only", Spec{CPUHardLimit: 250}, 250_000, 100_000},
		{"quota overrides percent", Spec{CPUHardLimit: 25, CPUQuota: 12_750, CPUPeriod: 50_000}, 12_750, 50_000},
		{"quota without a period", Spec{CPUHardLimit: 25, CPUQuota: 12_750}, 25_000, 100_000},
	} {
		if got := c.spec.cgroupLimits(); got.CPUQuota != c.quota || got.CPUPeriod != c.period {
			t.Errorf("%s: quota %d and period %d, want %d and %d", c.name, got.CPUQuota, got.CPUPeriod, c.quota, c.period)
		}
	}
}
