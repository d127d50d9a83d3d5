package cluster

import (
	"fmt"
	"strings"
	"testing"
)

func TestAttachAddressesAreValidatedAndGated(t *testing.T) {
	for _, c := range []struct {
		attach NetworkAttachment
		count  int
		want   string
	}{
		{NetworkAttachment{IPv4Address: "172.29.5.10", Subnet: "172.29.5.0/24"}, 1, ""},
		{NetworkAttachment{Subnet: "172.29.5.0/24"}, 3, ""},
		{NetworkAttachment{EndpointMode: EndpointDNSRR}, 3, ""},
		{NetworkAttachment{IPv4Address: "172.29.5.10"}, 2, "cannot share"},
		{NetworkAttachment{IPv4Address: "172.29.6.10", Subnet: "172.29.5.0/24"}, 1, "not in the subnet"},
		{NetworkAttachment{IPv4Address: "169.254.1.1"}, 1, "is invalid"},
		{NetworkAttachment{IPv4Address: "fd00::1"}, 1, "is invalid"},
		{NetworkAttachment{Subnet: "172.29.5.1/24"}, 1, "is invalid"},
		{NetworkAttachment{Subnet: "128.0.0.0/1"}, 1, "is invalid"},
		{NetworkAttachment{Subnet: "fd00::/64"}, 1, "is invalid"},
	} {
		c.attach.Name = "shop"
		g := &TaskGroup{Count: c.count, Networks: []Network{{Mode: NetworkBridge, Attachments: []NetworkAttachment{c.attach}}}}
		v := &validator{job: &Job{Type: JobTypeService}}
		v.attachments("", g)
		if got := fmt.Sprint(v.problems); (len(v.problems) == 0) != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%+v: problems are %q, want %q", c.attach, got, c.want)
		}
		if level, _ := g.FeatureLevel(); level != 2 {
			t.Errorf("%+v needs feature level %d, want 2", c.attach, level)
		}
	}
}
