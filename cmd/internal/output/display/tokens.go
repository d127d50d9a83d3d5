package display

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
)

// LoginOutput is the output of `access add -json`.
type LoginOutput struct {
	Login string // the login token for `cluster login`, including the secret; "" without remote access
	Token *cluster.ACLToken
}

// PrintToken prints a token, including its secret.
func PrintToken(c *cli.Context, t *cluster.ACLToken) error {
	if c.WantsStructured() {
		return c.PrintStructured(t)
	}
	ends := ""
	if t.ExpirationTime != nil {
		ends = c.Out.Timestamp(t.ExpirationTime.UnixNano())
	}
	c.Out.Pairs([]cli.Pair{{Key: "Accessor ID", Value: t.AccessorID}, {Key: "Secret ID", Value: t.SecretID}, {Key: "Name", Value: t.Name}, {Key: "Type", Value: t.Type}, {Key: "Global", Value: strconv.FormatBool(t.Global)},
		{Key: "Create Time", Value: c.Out.Timestamp(t.CreateTime.UnixNano())}, {Key: "Expiry Time", Value: ends}, {Key: "Policies", Value: strings.Join(t.Policies, ",")}, {Key: "Roles", Value: JoinRoleNames(t)}})
	return nil
}

// JoinRoleNames returns the names of a token's roles, separated by commas.
func JoinRoleNames(t *cluster.ACLToken) string {
	var names []string
	for _, link := range t.Roles {
		names = append(names, link.Name)
	}
	return strings.Join(names, ",")
}

// PrintTokenAddresses prints the server addresses in a token, which are not visible in its encoded
// form.
func PrintTokenAddresses(c *cli.Context, addresses []string) {
	loopback := func(address string) bool {
		if withPort, err := netip.ParseAddrPort(address); err == nil {
			return withPort.Addr().IsLoopback()
		}
		ip, err := netip.ParseAddr(strings.Trim(address, "[]"))
		return err == nil && ip.IsLoopback()
	}
	if !slices.ContainsFunc(addresses, func(address string) bool { return !loopback(address) }) {
		c.Out.Warn("the token points to %s, which other hosts cannot reach: restart this agent with -advertise set to a reachable address, then create a new token",
			strings.Join(addresses, ", "))
		return
	}
	fmt.Fprintf(c.Out.ErrOut, "The token points to %s\n", strings.Join(addresses, ", "))
}

// TokenLabel returns the token's name, or else its accessor ID.
func TokenLabel(t *cluster.ACLToken) string { return cmp.Or(t.Name, t.AccessorID) }
