// This file parses SSH destinations and finds the address behind one.

package sshsetup

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Destination is a host in the syntax of ssh: [USER@]HOST or ssh://[USER@]HOST[:PORT].
type Destination struct {
	text string
	host string
}

// String returns the destination as the user wrote it.
func (d Destination) String() string { return d.text }

// Neither the user nor the host can start with a dash or contain shell syntax, because ssh
// substitutes both into the user's ProxyCommand.
const (
	userPattern = `(?:[\w.][\w.@+\\-]*@)?`
	hostPattern = `\w[\w.+-]*`
	ipv6Pattern = `[0-9A-Fa-f]*:[0-9A-Fa-f]*:[0-9A-Fa-f:.]*(?:%[\w.-]+)?`
)

// ParseDestination validates a host argument.
func ParseDestination(text string) (Destination, error) {
	pattern := `^` + userPattern + `(` + hostPattern + `|` + ipv6Pattern + `)$`
	if strings.HasPrefix(text, "ssh://") {
		pattern = `^ssh://` + userPattern + `(` + hostPattern + `|\[` + ipv6Pattern + `\])(?::\d{1,5})?$`
	}
	parts := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if parts == nil {
		return Destination{}, fmt.Errorf("read host %.60q: expected USER@HOST, HOST, or ssh://USER@HOST:PORT", text)
	}
	return Destination{text: text, host: strings.Trim(parts[1], "[]")}, nil
}

// LooksLikeDestination reports whether the argument of `cluster init` names a host rather than a
// job file.
func LooksLikeDestination(text string) bool {
	if strings.HasPrefix(text, "ssh://") {
		return true
	}
	_, host, found := strings.Cut(text, "@")
	return found && !strings.Contains(text, "/") && !strings.Contains(host, `\`) && !strings.HasPrefix(text, `.\`) &&
		!slices.Contains([]string{".hcl", ".nomad", ".json"}, path.Ext(host))
}

// lookupTimeout limits the DNS query for a host's address.
const lookupTimeout = 5 * time.Second

// directAddresses returns the addresses at which this computer reaches the host, IPv4 first. There
// are none if ssh connects through a jump host, a proxy or a forwarded local port.
func directAddresses(ctx context.Context, o SSHOptions, d Destination) []netip.Addr {
	settings, err := exec.CommandContext(ctx, "ssh", append(o.args(), "-G", "--", d.text)...).Output()
	host := directHost(string(settings))
	if err != nil || host == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	found, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // on error, the advertised address is used
	var ipv4, ipv6 []netip.Addr
	for _, address := range found {
		switch address = address.Unmap(); {
		case !address.IsGlobalUnicast():
		case address.Is4():
			ipv4 = append(ipv4, address)
		default:
			ipv6 = append(ipv6, address)
		}
	}
	return append(ipv4, ipv6...)
}

// directHost returns the host name in the output of `ssh -G`, or "" if ssh uses a proxy.
func directHost(settings string) (host string) {
	for line := range strings.Lines(settings) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), " "); key {
		case "hostname":
			host = value
		case "proxyjump", "proxycommand":
			if value != "none" {
				return ""
			}
		}
	}
	return host
}
