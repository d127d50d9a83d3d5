// This file parses addresses and expands go-sockaddr address templates.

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

// SplitAddress splits HOST, [IPv6], HOST:PORT or [IPv6]:PORT. port is "" if there is none.
func SplitAddress(text string) (host, port string) {
	if _, err := netip.ParseAddr(text); err == nil {
		return text, ""
	}
	if host, port, err := net.SplitHostPort(text); err == nil {
		return host, port
	}
	return trimBrackets(text), ""
}

// trimBrackets removes the brackets around an IPv6 address, if any.
func trimBrackets(text string) string {
	if inner, ok := strings.CutPrefix(text, "["); ok && strings.Index(inner, "]") == len(inner)-1 {
		return strings.TrimSuffix(inner, "]")
	}
	return text
}

// addressFields returns the address settings by key.
func (c *Agent) addressFields() map[string]*string {
	return map[string]*string{
		"bind_addr": &c.Bind, "addresses.http": &c.Addresses.HTTP, "addresses.rpc": &c.Addresses.RPC, "addresses.serf": &c.Addresses.Serf,
		"addresses.dns": &c.Addresses.DNS, "advertise.http": &c.Advertise.HTTP, "advertise.rpc": &c.Advertise.RPC, "advertise.serf": &c.Advertise.Serf,
	}
}

// isTemplate reports whether text is an address template, such as {{ GetInterfaceIP "eth0" }}.
func isTemplate(text string) bool { return strings.Contains(text, "{{") }

// checkTemplate checks the syntax of an address template without evaluating it.
func checkTemplate(key, text string) error {
	funcs := template.FuncMap{}
	for _, some := range []template.FuncMap{sockaddr.SourceFuncs, sockaddr.SortFuncs, sockaddr.FilterFuncs, sockaddr.HelperFuncs} {
		maps.Copy(funcs, some)
	}
	if _, err := template.New(key).Funcs(funcs).Parse(text); err != nil {
		return fmt.Errorf("%s is %.40q: %s: expected an address or a template such as {{ GetInterfaceIP \"eth0\" }}", key, text, strings.TrimPrefix(err.Error(), "template: "))
	}
	return nil
}

// Expand returns a copy of the configuration with its address templates evaluated on this host.
// templates reports whether there were any. hostAddrs describes the host's addresses, for the error
// when a template yields none.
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

// AdvertiseAt sets the advertised RPC and gossip addresses. A port in address applies only to RPC.
func (c *Agent) AdvertiseAt(address string) {
	c.Advertise.RPC = address
	if end := strings.LastIndex(address, "}}"); end >= 0 {
		c.Advertise.Serf = address[:end+len("}}")]
	} else {
		c.Advertise.Serf, _ = SplitAddress(address)
	}
}
