// This file handles firewalld 2.2 and later, which owns its nftables table, so that no other process
// can add rules to it.

package network

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

func hasFirewalld(chains []foreignChain) bool {
	return slices.ContainsFunc(chains, func(c foreignChain) bool { return c.Table == "firewalld" })
}

// isFirewalldOwner reports whether firewalld has a table that only it may change.
func isFirewalldOwner(conn *nftables.Conn) (bool, error) {
	tables, err := conn.ListTablesOfFamily(nftables.TableFamilyINet)
	if err != nil {
		return false, fmt.Errorf("list firewall tables: %w", err)
	}
	return slices.ContainsFunc(tables, func(t *nftables.Table) bool {
		return t.Name == "firewalld" && t.Flags&nftables.TableFlagOwner != 0
	}), nil
}

// firewalldProblem returns a message with the commands that an operator must run if firewalld has no
// zone for some of our interfaces, and otherwise "".
func (n *Networks) firewalldProblem(conn *nftables.Conn, chains map[foreignChain]*nftables.Chain) (string, error) {
	missing := n.firewalldInterfaces()
	for it, c := range chains {
		if it.Table != "firewalld" || !strings.HasPrefix(it.Name, "filter_FORWARD") {
			continue
		}
		rules, err := conn.GetRules(c.Table, c)
		if err != nil {
			return "", fmt.Errorf("list the rules of firewalld: %w", err)
		}
		if slices.ContainsFunc(rules, trustsEverything) {
			return "", nil
		}
		missing = slices.DeleteFunc(missing, func(name string) bool {
			return slices.ContainsFunc(rules, func(r *nftables.Rule) bool { return matchesInputInterface(r, strings.TrimSuffix(name, "+")) })
		})
	}
	if len(missing) == 0 {
		return "", nil
	}
	return "firewalld rejects traffic from allocations in bridge mode: " + firewalldRemedy(missing), nil
}

// trustsEverything reports whether a rule makes "trusted" the default zone.
func trustsEverything(r *nftables.Rule) bool {
	if len(r.Exprs) != 1 {
		return false
	}
	verdict, ok := r.Exprs[0].(*expr.Verdict)
	return ok && verdict.Chain == "filter_FWD_trusted"
}

// firewalldInterfaces returns our interfaces as firewalld names them, where + is a wildcard.
func (n *Networks) firewalldInterfaces() []string {
	if n.config.Tunnel == "" {
		return []string{n.config.Prefix + "+"}
	}
	return []string{n.config.Prefix + "+", n.config.Tunnel}
}

func firewalldRemedy(interfaces []string) string {
	return "run `firewall-cmd --permanent --zone=trusted --add-interface=" + strings.Join(interfaces, " --add-interface=") + " && firewall-cmd --reload`"
}

// matchesInputInterface reports whether a rule selects packets from the interfaces whose names start
// with prefix, by that name or by a wider wildcard.
func matchesInputInterface(r *nftables.Rule, prefix string) bool {
	for i := 1; i < len(r.Exprs); i++ {
		meta, isMeta := r.Exprs[i-1].(*expr.Meta)
		c, isCmp := r.Exprs[i].(*expr.Cmp)
		if isMeta && isCmp && meta.Key == expr.MetaKeyIIFNAME && c.Op == expr.CmpOpEq && bytes.HasPrefix([]byte(prefix+"\x00"), trimPadding(c.Data)) {
			return true
		}
	}
	return false
}

// trimPadding keeps only the first of the zero bytes that end an exact interface name.
func trimPadding(name []byte) []byte {
	if i := bytes.IndexByte(name, 0); i >= 0 {
		return name[:i+1]
	}
	return name
}
