package config

import "testing"

func TestAddressTemplates(t *testing.T) {
	c := defaultsFor(hostInfo{hostname: "n"}, false)
	c.Bind = `{{ GetAllInterfaces | include "flags" "loopback" | include "type" "IPv4" | limit 1 | attr "address" }}`
	c.Advertise.RPC = c.Bind + ":5000"
	if err := c.checkAddresses(); err != nil {
		t.Fatal(err)
	}
	got, templates, err := c.Expand("")
	if err != nil || !templates || got.Bind != "127.0.0.1" || got.Advertise.RPC != "127.0.0.1:5000" || c.Bind == got.Bind {
		t.Errorf("got %v %+v, want a copy with expanded loopback addresses", err, got)
	}
	c.Bind = `{{ GetInterfaceIP "nonesuch" }}`
	const want = `resolve bind_addr: {{ GetInterfaceIP "nonesuch" }} is not currently an address of this host, which has 10.0.0.5 (eth0)`
	if _, _, err := c.Expand("10.0.0.5 (eth0)"); err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
