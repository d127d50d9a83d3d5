package config

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"text/template"

	sockaddr "github.com/hashicorp/go-sockaddr/template"
)

// SplitAddress cuts HOST, [IPv6], HOST:PORT or [IPv6]:PORT. port is "" if there is none.
func SplitAddress(text string) (host, port string) {
	if _, err := netip.ParseAddr(text); err == nil {
		return text, ""
	}
	if host, port, err := net.SplitHostPort(text); err == nil {
		return host, port
	}
	return trimBrackets(text), ""
}

// trimBrackets is an IPv6 address without the brackets that it may stand in.
func trimBrackets(text string) string {
	if inner, ok := strings.CutPrefix(text, "["); ok && strings.Index(inner, "]") == len(inner)-1 {
		return strings.TrimSuffix(inner, "]")
	}
	return text
}

// addressFields are the settings that hold addresses, by their keys.
func (c *Agent) addressFields() map[string]*string {
	return map[string]*string{
		"bind_addr": &c.Bind, "addresses.http": &c.Addresses.HTTP, "addresses.rpc": &c.Addresses.RPC, "addresses.serf": &c.Addresses.Serf,
		"addresses.dns": &c.Addresses.DNS, "advertise.http": &c.Advertise.HTTP, "advertise.rpc": &c.Advertise.RPC, "advertise.serf": &c.Advertise.Serf,
	}
}

// isTemplate reports whether the machine decides what the address is, as in {{ GetInterfaceIP "eth0" }}.
func isTemplate(text string) bool { return strings.Contains(text, "{{") }

// checkTemplate finds what is wrong with an address template whatever machine it is for.
func checkTemplate(key, text string) error {
	funcs := template.FuncMap{}
	for _, some := range []template.FuncMap{sockaddr.SourceFuncs, sockaddr.SortFuncs, sockaddr.FilterFuncs, sockaddr.HelperFuncs} {
		for name, f := range some {
			funcs[name] = f
		}
	}
	if _, err := template.New(key).Funcs(funcs).Parse(text); err != nil {
		return fmt.Errorf("%s is %.40q: %s: expected an address or a template such as {{ GetInterfaceIP \"eth0\" }}", key, text, strings.TrimPrefix(err.Error(), "template: "))
	}
	return nil
}

// Expand is the configuration with what address templates mean on this machine now. templates reports whether there are any.
// own names the machine's addresses, for the message that a template finds none.
func (c Agent) Expand(hostAddrs string) (_ Agent, templates bool, err error) {
	settings := c.addressFields()
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		setting := settings[key]
		if !isTemplate(*setting) {
			continue
		}
		templates = true
		text, err := sockaddr.Parse(*setting)
		if err != nil {
			return c, true, fmt.Errorf("resolve %s: %w", key, err)
		}
		text = strings.TrimSpace(text)
		if host, _ := SplitAddress(text); host == "" {
			return c, true, fmt.Errorf("resolve %s: %s is not currently an address of this host, which has %s", key, *setting, hostAddrs)
		}
		*setting = text
	}
	if templates {
		err = c.checkAddresses()
	}
	return c, templates, err
}

// AdvertiseAt has others told to reach this node at the address; a port is that of 4647 alone.
func (c *Agent) AdvertiseAt(address string) {
	c.Advertise.RPC = address
	if end := strings.LastIndex(address, "}}"); end >= 0 {
		c.Advertise.Serf = address[:end+len("}}")]
	} else {
		c.Advertise.Serf, _ = SplitAddress(address)
	}
}
