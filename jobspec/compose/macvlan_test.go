package compose

import (
	"fmt"
	"maps"
	"testing"
)

func lanProject(t *testing.T, pool, services string) Input {
	return newInput(t, fmt.Sprintf("services: {%s}\nnetworks: {default: {driver: macvlan, driver_opts: {parent: eth0}, ipam: {config: [{subnet: 192.168.1.0/24, %s}]}}}", services, pool))
}

func TestMacvlanNetworks(t *testing.T) {
	const fixed, at = `image: i, networks: {default: {ipv4_address: 192.168.1.50}}`, "services.a.networks.default"
	for _, c := range []struct {
		pool, services string
		want           []string
	}{
		{``, `a: {` + fixed + `}`, []string{`"p-a-1"] } macvlan { parent = "eth0" address = "192.168.1.50/24" gateway = "192.168.1.1" }`, `stop_first = true`}},
		{`gateway: 192.168.1.254`, `a: {mac_address: "02:00:00:00:00:07", ` + fixed + `}`, []string{`gateway = "192.168.1.254" mac_address = "02:00:00:00:00:07" }`}},
		{`ip_range: 192.168.1.0/29, aux_addresses: {nas: 192.168.1.2}`, `a: {image: i}`, []string{`address = "192.168.1.3/24"`}},
		{`ip_range: 192.168.1.50/32`, `a: {image: i}, b: {` + fixed + `}`, []string{"error " + at + ": the network's ip_range has no free address"}},
		{``, `a: {image: i}`, []string{"warning " + at + ": the service gets no address", `!macvlan {`}},
		{`ip_range: 192.168.1.64/28`, `a: {image: i, scale: 2}`, []string{"warning " + at + ": a service with replicas", `!macvlan {`}},
		{``, `a: {scale: 2, ` + fixed + `}`, []string{"error " + at + ".ipv4_address: replicas cannot"}},
		{``, `a: {` + fixed + `}, b: {` + fixed + `}`, []string{`error services.b.networks.default.ipv4_address: service "a" also has`}},
		{``, `a: {image: i, networks: {default: {ipv4_address: 10.0.0.2}}}`, []string{"error " + at + `.ipv4_address: "10.0.0.2" is not in`}},
		{`gateway: 10.0.0.1`, `a: {` + fixed + `}`, []string{"error networks.default.ipam"}},
	} {
		expect(t, describe(t, Translate(lanProject(t, c.pool, c.services))), c.want...)
	}
}

func TestServiceKeepsItsAddressFromTheRange(t *testing.T) {
	const pool = `ip_range: 192.168.1.64/28`
	in := lanProject(t, pool, `a: {image: i}, aa: {image: i}, c: {image: i}`)
	in.Record = Translate(lanProject(t, pool, `b: {image: i}, c: {image: i}`)).Record
	want := map[string]string{"default/c": "192.168.1.65", "default/a": "192.168.1.64", "default/aa": "192.168.1.66"}
	if got := Translate(in).Record.LANAddresses; !maps.Equal(got, want) {
		t.Errorf("the addresses are %v, want %v", got, want)
	}
}
