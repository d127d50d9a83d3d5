package compose

import "testing"

func TestSharedNetworkWaitsForHealthyOwner(t *testing.T) {
	r := Translate(newInput(t, `services:
  vpn: {image: i}
  client: {image: i, network_mode: "service:vpn", depends_on: {vpn: {condition: service_healthy}}}
  helper: {image: i, network_mode: "service:vpn", depends_on: [client]}
  metrics: {image: i, network_mode: "service:vpn"}`))
	group := parse(t, r.Jobs[0]).TaskGroups[0]
	for name, want := range map[string]bool{"client": true, "helper": true, "metrics": false} {
		if got := group.Task(name).Lifecycle.WaitForHealthy; got != want {
			t.Errorf("wait_for_healthy of %s = %t, want %t", name, got, want)
		}
	}
}
