package cluster

import (
	"strings"
	"testing"
)

func TestAutoscalingConfigRejectsCredentials(t *testing.T) {
	const secret = "http://ann:pass@prometheus:9090"
	for _, c := range []AutoscalingConfig{{Prometheus: secret}, {URLs: []string{secret}}} {
		if err := c.Check(); err == nil || strings.Contains(err.Error(), "pass@") || !strings.Contains(err.Error(), "use http://prometheus:9090,") {
			t.Errorf("%+v: %v, want an error that suggests the URL without credentials", c, err)
		}
	}
}
