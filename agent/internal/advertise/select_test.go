package advertise

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/cluster/cluster/agent/config"
)

// parseEnv builds an addrEnv from text such as "eth0=10.0.0.5,fd00::5 tun0=10.8.0.2 route=10.8.0.2
// toward=10.0.0.5 told=10.0.0.5".
func parseEnv(text string) *addrEnv {
	env := &addrEnv{lookup: func(host string) ([]string, error) {
		switch host {
		case "here":
			return []string{"127.0.1.1"}, nil
		case "outside.example":
			return []string{"2001:db9::7", "198.51.100.7"}, nil
		}
		return nil, errors.New("no such host")
	}}
	for _, field := range strings.Fields(text) {
		name, list, _ := strings.Cut(field, "=")
		var all []netip.Addr
		for _, addr := range strings.Split(list, ",") {
			if addr != "" {
				all = append(all, netip.MustParseAddr(addr))
			}
		}
		switch name {
		case "route":
			env.defaultSource = all[0]
		case "toward":
			env.peerSources = all
		case "told":
			env.previous = all[0]
		case "gossiped":
			env.previousGossip = all[0]
		default:
			env.interfaces = append(env.interfaces, netInterface{name, all})
		}
	}
	return env
}

func TestSelectAdvertisedAddresses(t *testing.T) {
	const two = "eth0=10.0.0.5 eth1=10.1.0.5"
	const choose = "find the address to advertise: this host has no default route; it has 10.0.0.5 (eth0), 10.1.0.5 (eth1): choose one with -advertise"
	for _, c := range []struct{ config, env, want string }{
		{"", "eth0=10.0.0.5 route=10.0.0.5", "10.0.0.5:4647 10.0.0.5 10.0.0.5"},
		// no default route
		{"", "eth0=10.0.0.5", "10.0.0.5:4647 10.0.0.5 10.0.0.5"},
		{"", "eth0=10.0.0.5,10.0.0.9,fd00::5 docker0=172.17.0.1 veth1a=fe80::1", "10.0.0.5:4647 10.0.0.5 10.0.0.5"},
		{"", "eth0=fe80::5,fd00::5", "[fd00::5]:4647 fd00::5 fd00::5"},
		{"", "eth0=10.0.0.5,fd00::5 route=fd00::5", "10.0.0.5:4647 10.0.0.5 10.0.0.5"},
		{"", "eth0=10.0.0.5,fd00::5 eth1=10.1.0.5 route=fd00::5", "[fd00::5]:4647 fd00::5 fd00::5"},
		{"", "", "127.0.0.1:4647 127.0.0.1 127.0.0.1"},
		{"", "docker0=172.17.0.1", "127.0.0.1:4647 127.0.0.1 127.0.0.1"},
		{"", two, choose},
		{"", two + " toward=10.1.0.5", "10.1.0.5:4647 10.1.0.5 10.1.0.5"},
		{"", two + " told=10.1.0.5", "10.1.0.5:4647 10.1.0.5 10.1.0.5"},
		{"", two + " told=10.9.0.5", choose},
		{"", two + " told=127.0.0.1", "127.0.0.1:4647 127.0.0.1 127.0.0.1"}, // it previously ran alone on loopback
		// a VPN owns the default route
		{"", "eth0=10.0.0.5 tun0=10.8.0.2 route=10.8.0.2 toward=10.0.0.5,10.0.0.5,10.8.0.2", "10.0.0.5:4647 10.0.0.5 10.0.0.5"},
		{"", "eth0=10.0.0.5 tun0=10.8.0.2 route=10.8.0.2 told=10.0.0.5", "10.0.0.5:4647 10.0.0.5 10.0.0.5"},
		{"", "eth0=10.0.0.5 route=10.0.0.5 toward=127.0.0.1", "10.0.0.5:4647 10.0.0.5 10.0.0.5"},
		// configured
		{"-advertise 10.0.0.5", two, "10.0.0.5:4647 10.0.0.5 10.0.0.5"},
		{"-advertise 10.0.0.5:5000", two, "10.0.0.5:5000 10.0.0.5 10.0.0.5"},
		{"-advertise fd00::5", "eth0=10.0.0.5,fd00::5 route=10.0.0.5", "[fd00::5]:4647 fd00::5 fd00::5"},
		{"-advertise [fd00::5]", "eth0=10.0.0.5,fd00::5 route=10.0.0.5", "[fd00::5]:4647 fd00::5 fd00::5"},
		{"-advertise [fd00::5]:5000", "eth0=10.0.0.5,fd00::5 route=10.0.0.5", "[fd00::5]:5000 fd00::5 fd00::5"},
		{"-advertise eth1", two, "10.1.0.5:4647 10.1.0.5 10.1.0.5"},
		{"-advertise eth1:5000", two, "10.1.0.5:5000 10.1.0.5 10.1.0.5"},
		{"-advertise eth1", "eth0=10.0.0.5 eth1=fe80::7", `advertise "eth1": the interface has no address: this host has 10.0.0.5 (eth0)`},
		{"-advertise eth7", two, `advertise "eth7": no such interface or host name: this host has 10.0.0.5 (eth0), 10.1.0.5 (eth1)`},
		{"-advertise 198.51.100.7", "eth0=10.0.0.5 route=10.0.0.5", "198.51.100.7:4647 198.51.100.7 10.0.0.5"},
		{"-advertise outside.example", "eth0=10.0.0.5 route=10.0.0.5", "outside.example:4647 198.51.100.7 10.0.0.5"},
		// DNS is unavailable
		{"-advertise node.example", "eth0=10.0.0.5 route=10.0.0.5", `advertise "node.example": no such interface or host name: this host has 10.0.0.5 (eth0)`},
		{"-advertise node.example", "eth0=10.0.0.5 route=10.0.0.5 gossiped=198.51.100.7", "node.example:4647 198.51.100.7 10.0.0.5"},
		{"-advertise node.example:5000", "eth0=10.0.0.5 route=10.0.0.5 gossiped=198.51.100.7", "node.example:5000 198.51.100.7 10.0.0.5"},
		{"-advertise outside.example", "eth0=10.0.0.5 route=10.0.0.5 gossiped=203.0.113.9", "outside.example:4647 198.51.100.7 10.0.0.5"},
		{"-advertise eth1", "eth0=10.0.0.5 eth1=fe80::7 gossiped=10.1.0.5", `advertise "eth1": the interface has no address: this host has 10.0.0.5 (eth0)`},
		{"-advertise here", "eth0=10.0.0.5 route=10.0.0.5", "here:4647 10.0.0.5 10.0.0.5"},
		{"-bind 10.1.0.5", two, "10.1.0.5:4647  10.1.0.5"},
		{"-bind [fd00::5]", two, "[fd00::5]:4647  fd00::5"},
		{"-bind 127.0.0.1", two, "127.0.0.1:4647  127.0.0.1"},
	} {
		settings := config.Default(false, os.Getenv)
		switch flag, address, _ := strings.Cut(c.config, " "); flag {
		case "-advertise":
			settings.AdvertiseAt(address)
		case "-bind":
			settings.Bind = address
		}
		if err := settings.Finish(); err != nil {
			t.Errorf("%s: %v", c.config, err)
			continue
		}
		rpc := &net.TCPAddr{IP: net.ParseIP(settings.Bind), Port: 4647}
		advertised, err := parseEnv(c.env).selectAddrs(&settings, rpc, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 4646})
		text := advertised.RPC + " " + advertised.Gossip + " " + advertised.Tasks.String()
		if err != nil {
			text = err.Error()
		}
		if text != c.want {
			t.Errorf("%q with %q:\n got %s\nwant %s", c.config, c.env, text, c.want)
		}
	}
}
