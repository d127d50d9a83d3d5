// This file tells the agent's nftables rules from copies of them. An administrator who saves the output of
// `nft list ruleset` and loads it later restores the same rules, but outdated set elements.

package firewall

import (
	"bytes"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// ownMark is an attribute of a rule's user data: type, length and value. nft does not know the type, so it
// does not print it.
var ownMark = []byte{0xc1, 1, 1}

// AddOwnRule appends a rule that CountOwnRules recognizes.
func AddOwnRule(conn *nftables.Conn, c *nftables.Chain, exprs []expr.Any) {
	conn.AddRule(&nftables.Rule{Table: c.Table, Chain: c, Exprs: exprs, UserData: ownMark})
}

// CountOwnRules returns the number of rules in a chain. It returns -1 if the chain cannot be read, or if
// another program has written any of its rules.
func CountOwnRules(c *nftables.Chain) int {
	rules, err := new(nftables.Conn).GetRules(c.Table, c)
	if err != nil {
		return -1
	}
	for _, r := range rules {
		if !bytes.Equal(r.UserData, ownMark) {
			return -1
		}
	}
	return len(rules)
}
